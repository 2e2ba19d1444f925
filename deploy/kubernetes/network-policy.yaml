# Only the nodes need the cluster bus, so only they may reach it. The client port is open to all pods.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: hashslot
  labels:
    app.kubernetes.io/name: hashslot
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: hashslot
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: client
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: hashslot
      ports:
        - port: bus
