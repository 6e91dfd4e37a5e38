# Keeps a majority running while nodes are drained.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvstore
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kvstore
---
# Opens the peer port to members, the client port to this namespace, and metrics to everyone.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kvstore
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kvstore
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 2380 }]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kvstore
    - ports: [{ port: 2379 }]
      from:
        - podSelector: {}
    - ports: [{ port: 2381 }]
