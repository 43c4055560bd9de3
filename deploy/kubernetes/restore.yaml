# Restores a snapshot from standard input into a new volume for the pod hearth-1. docs/guides/kubernetes.md has the steps.

apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-hearth-1
  labels: {app: hearth}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 5Gi}
---
apiVersion: v1
kind: Pod
metadata:
  name: hearth-restore
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: restore
      image: hearth:0.9.0
      imagePullPolicy: IfNotPresent
      command: [hearthd, restore, "-", -s, "rocksdb:/var/lib/hearth/names"]
      stdin: true
      stdinOnce: true
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/hearth}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-hearth-1}
