# Any two pods may be a whole shard, or a majority of the primaries.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: hashslot
  labels:
    app.kubernetes.io/name: hashslot
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: hashslot
