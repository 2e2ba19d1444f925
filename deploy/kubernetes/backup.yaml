# A backup every six hours, of which a week's are kept. Name this file in kustomization.yaml to use it.
# Its label differs from the nodes', so that their Services do not select it, and deleting their claims spares its own.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: hashslot-backup
  labels:
    app.kubernetes.io/name: hashslot-backup
spec:
  schedule: "0 */6 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 18000  # A job that hangs would block all later ones.
      template:
        metadata:
          labels:
            app.kubernetes.io/name: hashslot-backup
        spec:
          restartPolicy: OnFailure  # A backup fails if a slot moves or a primary changes meanwhile.
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: hashslot
              imagePullPolicy: IfNotPresent
              # The address of one pod, because the Service may send each connection to another.
              command: [hashslot, cluster, backup, "hashslot-0.hashslot-nodes:6379", /backups, --keep, "28"]
              env:
                - name: HASHSLOT_AUTH
                  valueFrom:
                    secretKeyRef: {name: hashslot, key: password, optional: true}
              resources:
                requests: {cpu: 100m, memory: 256Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backups, mountPath: /backups}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: hashslot-backups}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: hashslot-backups
  labels:
    app.kubernetes.io/name: hashslot-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Gi}  # It needs room for one backup more than it keeps.
