apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: hashslot
  labels:
    app.kubernetes.io/name: hashslot
spec:
  serviceName: hashslot-nodes
  replicas: 6
  podManagementPolicy: Parallel  # No pod is ready without the others. Updates still replace one pod at a time.
  selector:
    matchLabels:
      app.kubernetes.io/name: hashslot
  template:
    metadata:
      labels:
        app.kubernetes.io/name: hashslot
    spec:
      terminationGracePeriodSeconds: 60  # For the handover (about 5 s per replica at most) and the final snapshot.
      automountServiceAccountToken: false
      enableServiceLinks: false  # They would add variables that start with HASHSLOT_.
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          # Preferred, not required, so that the pods also start on fewer than six machines.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: hashslot
      containers:
        - name: hashslot
          image: hashslot
          imagePullPolicy: IfNotPresent
          # Replication is synchronous, with `appendfsync always`. For a cache, set the variable HASHSLOT_SYNC to "no".
          args:
            - --shutdown-on-sigterm  # A primary hands its slots to a replica before it exits.
            - failover
            - --cluster-node-timeout
            - "5000"
            - --maxmemory  # Leave room below the memory limit for buffers and the interpreter.
            - 700mb
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: DOMAIN
              value: hashslot-nodes.$(POD_NAMESPACE).svc
            - name: HASHSLOT_HOSTNAME
              value: $(POD_NAME).$(DOMAIN)
            # The pods that form the cluster. Do not change this list afterwards: further pods start as empty nodes.
            - name: HASHSLOT_MEMBERS
              value: >-
                hashslot-0.$(DOMAIN):6379 hashslot-1.$(DOMAIN):6379 hashslot-2.$(DOMAIN):6379
                hashslot-3.$(DOMAIN):6379 hashslot-4.$(DOMAIN):6379 hashslot-5.$(DOMAIN):6379
            - name: HASHSLOT_REPLICAS
              value: "1"
            # Node IDs derive from this name. Two clusters that can get each other's IP addresses must not share it.
            - name: HASHSLOT_CLUSTER
              value: $(DOMAIN)
            - name: HASHSLOT_PORT
              value: "6379"
            # Without the Secret, a node does not start, unless you add the variable HASHSLOT_NO_PASSWORD with the value "yes".
            - name: HASHSLOT_PASSWORD
              valueFrom:
                secretKeyRef: {name: hashslot, key: password, optional: true}
            - name: HASHSLOT_AUTH  # For `kubectl exec ... hashslot cluster`.
              valueFrom:
                secretKeyRef: {name: hashslot, key: password, optional: true}
          ports:
            - {name: client, containerPort: 6379}
            - {name: bus, containerPort: 16379}
          readinessProbe:
            exec:
              command: [python3, -IS, /opt/hashslot/healthcheck.py]
            periodSeconds: 2
            timeoutSeconds: 5
            successThreshold: 2  # Gives the other nodes time to learn the new address before the next pod stops.
          livenessProbe:
            exec:
              command: [python3, -IS, /opt/hashslot/healthcheck.py, --live]
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            # Under memory pressure, a pod above its request is evicted first, without a handover.
            requests: {cpu: 100m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 5Gi}
