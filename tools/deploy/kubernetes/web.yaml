# The HTTP API and the dashboard, at https://raftnet-web:8080.
apiVersion: v1
kind: Service
metadata:
  name: raftnet-web
spec:
  selector: {app: raftnet-web}
  ports:
    - {name: https, port: 8080}
---
# It keeps the self-signed certificate. The dashboard's plots are not on it, because the old pod
# would still hold their file's lock when the new pod starts.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: raftnet-web
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: raftnet-web
spec:
  replicas: 1
  strategy:                             # the old pod serves until the new one is ready
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {app: raftnet-web}
  template:
    metadata:
      labels: {app: raftnet-web}
    spec:
      affinity:                         # two pods can share the volume only on one machine
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: raftnet-web}
      terminationGracePeriodSeconds: 20
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: web
          image: raftnet
          args: [web, --listen, "0.0.0.0:8080", --https, /data/https, --plots, /tmp/plots,
                 --allowed-host, raftnet-web, --allowed-host, "raftnet-web.$(NAMESPACE).svc"]
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: RAFTNET_URL
              valueFrom:
                secretKeyRef: {name: raftnet-tokens, key: web}
          ports:
            - {name: https, containerPort: 8080}
          lifecycle:
            preStop:                    # serve until the Service sends no more connections here
              exec: {command: [sleep, "5"]}
          livenessProbe:
            tcpSocket: {port: 8080}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {scheme: HTTPS, port: 8080, path: /healthz}
            periodSeconds: 5
            timeoutSeconds: 2
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: raftnet-web}
        - name: tmp
          emptyDir: {}
