# A worker pool. It needs no probe: it replaces its own workers, and exits if it cannot continue.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: raftnet-worker
spec:
  replicas: 1
  selector:
    matchLabels: {app: raftnet-worker}
  template:
    metadata:
      labels: {app: raftnet-worker}
    spec:
      terminationGracePeriodSeconds: 70         # at least 5 s more than --grace
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          # This example prints each message. Use your own image, function and queue.
          image: raftnet
          # Each process gets 384 MiB, because Kubernetes kills all of them at the container's limit.
          command: [prlimit, --data=402653184, raftnet]
          args: [work, "builtins:print", --queue, example, --processes, "2", --grace, 1m]
          env:
            - name: RAFTNET_URL
              valueFrom:
                secretKeyRef: {name: raftnet-tokens, key: worker}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
