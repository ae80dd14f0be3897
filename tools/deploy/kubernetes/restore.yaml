# Restores a backup into a new volume for raftnet-0. Apply this file only by the steps in
# raftnet/docs/operating/containers.md, and set the image and the backup's name first.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-raftnet-0
  labels: {app: raftnet}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Gi}
---
apiVersion: v1
kind: Pod
metadata:
  name: raftnet-restore
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: node
      image: registry.example.com/raftnet:1
      args: [node, "raftnet-0.raftnet.$(NAMESPACE).svc:5001", --bind, "127.0.0.1:5001",
             --data, /data/node, --restore, /backups/Mon.backup]
      env:
        - name: NAMESPACE
          valueFrom:
            fieldRef: {fieldPath: metadata.namespace}
        - name: RAFTNET_SECRET_FILE
          value: /secret/cluster.secret
      readinessProbe:
        exec:
          command: [raftnet, ready, "127.0.0.1:5001"]
        periodSeconds: 5
        timeoutSeconds: 5
      resources:
        requests: {cpu: 500m, memory: 1Gi}
        limits: {memory: 1Gi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: backups, mountPath: /backups, readOnly: true}
        - {name: secret, mountPath: /secret, readOnly: true}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-raftnet-0}
    - name: backups
      persistentVolumeClaim: {claimName: raftnet-backups}
    - name: secret
      secret: {secretName: raftnet, defaultMode: 0440}
