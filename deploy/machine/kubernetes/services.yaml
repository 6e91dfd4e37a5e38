# The members that are ready: for clients, and for a new member that joins.
apiVersion: v1
kind: Service
metadata:
  name: machine
spec:
  selector:
    app.kubernetes.io/name: machine
  ports:
    - { name: client, port: 8001, targetPort: client }
    - { name: peer, port: 7001, targetPort: peer }
---
# A DNS name for each member. The members need these names before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: machine-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: machine
  ports:
    - { name: client, port: 8001, targetPort: client }
    - { name: peer, port: 7001, targetPort: peer }
    - { name: metrics, port: 9001, targetPort: metrics }
---
# Keeps a majority running while nodes are drained. It counts a prepared pod as healthy, so drain
# no node during an update.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: machine
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: machine
