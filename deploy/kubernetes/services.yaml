# Gives each pod a stable name, by which the nodes find each other.
apiVersion: v1
kind: Service
metadata:
  name: hashslot-nodes
  labels:
    app.kubernetes.io/name: hashslot
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # A pod becomes ready only after it has found the others.
  selector:
    app.kubernetes.io/name: hashslot
  ports:
    - {name: client, port: 6379, targetPort: client}
    - {name: bus, port: 16379, targetPort: bus}
---
# A client's first contact: any ready node. The client then connects to the pods directly.
apiVersion: v1
kind: Service
metadata:
  name: hashslot
  labels:
    app.kubernetes.io/name: hashslot
spec:
  selector:
    app.kubernetes.io/name: hashslot
  ports:
    - {name: client, port: 6379, targetPort: client}
