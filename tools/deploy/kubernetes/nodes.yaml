# Three nodes. They need the Secret `raftnet`, which has the cluster's secret file.
apiVersion: v1
kind: Service
metadata:
  name: raftnet
spec:
  clusterIP: None
  publishNotReadyAddresses: true        # a node becomes ready only after the others have found it
  selector: {app: raftnet}
  ports:
    - {name: raftnet, port: 5001}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: raftnet
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: raftnet}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raftnet
spec:
  replicas: 3
  serviceName: raftnet
  podManagementPolicy: Parallel         # no node is ready before a quorum has started
  minReadySeconds: 30                   # clients may still have the old address in a DNS cache
  selector:
    matchLabels: {app: raftnet}
  template:
    metadata:
      labels: {app: raftnet}
    spec:
      terminationGracePeriodSeconds: 30         # to transfer leadership and sync the disk
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: raftnet}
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
          image: raftnet
          # The pod's own name may not resolve yet, or resolve to its old address: hence --bind.
          args: [node, "$(POD).$(DOMAIN):5001", --bind, "0.0.0.0:5001", --data, /data/node,
                 --cluster, "$(RAFTNET_SERVERS)"]
          env:                          # also for the probe and for `kubectl exec`
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: DOMAIN
              value: raftnet.$(NAMESPACE).svc
            - name: RAFTNET_SERVERS
              value: >-
                raftnet-0.$(DOMAIN):5001, raftnet-1.$(DOMAIN):5001, raftnet-2.$(DOMAIN):5001
            - name: RAFTNET_SECRET_FILE
              value: /secret/cluster.secret
          ports:
            - {name: raftnet, containerPort: 5001}
          startupProbe:                 # a node listens only after it has read its files
            tcpSocket: {port: 5001}
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:                # not `ready`: a restart cannot bring a quorum back
            tcpSocket: {port: 5001}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            exec:
              command: [raftnet, ready, "127.0.0.1:5001"]
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          resources:                    # a node uses half of the limit, and the rest for snapshots
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /secret, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secret
          secret: {secretName: raftnet, defaultMode: 0440}      # readable through fsGroup
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
