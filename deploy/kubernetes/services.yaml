# For clients: the members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: kvstore
spec:
  selector:
    app.kubernetes.io/name: kvstore
  ports:
    - { name: client, port: 2379, targetPort: client }
---
# A DNS name for each member. The members need these names before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: kvstore-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kvstore
  ports:
    - { name: client, port: 2379, targetPort: client }
    - { name: peer, port: 2380, targetPort: peer }
    - { name: metrics, port: 2381, targetPort: metrics }
