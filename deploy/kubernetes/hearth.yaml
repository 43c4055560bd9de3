# A name server of three nodes, for Kubernetes 1.30 and newer. The key of the cluster comes first:
#
#   kubectl create secret generic hearth --from-literal=cluster-key=$(openssl rand -hex 32)
#   kubectl apply -f hearth.yaml
#
# Programs in the same namespace find it with PYRO_NS_HOST=hearth.

apiVersion: v1
kind: Service
metadata:
  name: hearth
  labels: {app: hearth}
spec:
  selector: {app: hearth}
  ports:
    - {name: pyro, port: 9090, targetPort: pyro}
    - {name: http, port: 9093, targetPort: http}
---
# Gives each node a name of its own. The nodes need it before they are ready, because they wait for each other.
apiVersion: v1
kind: Service
metadata:
  name: hearth-nodes
  labels: {app: hearth}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: hearth}
  ports:
    - {name: peers, port: 9092, targetPort: peers}
---
# Two of three nodes are needed, so a drain may take only one at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: hearth
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: hearth}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: hearth
  labels: {app: hearth}
spec:
  serviceName: hearth-nodes
  replicas: 3
  # The number of a pod is the id of its node, and ids begin with 1.
  ordinals: {start: 1}
  # All at once: none is ready before the others are there.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: hearth}
  template:
    metadata:
      labels: {app: hearth}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9093"
    spec:
      # Otherwise Kubernetes sets HEARTH_PORT to the address of the service `hearth`.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Each on a machine of its own. For a trial on a single machine, remove this.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: hearth}
      containers:
        - name: hearthd
          image: hearth:0.9.0
          imagePullPolicy: IfNotPresent
          command: [hearthd]
          env:
            # The founders of the cluster.
            - name: HEARTH_NODE_ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            - name: HEARTH_INITIAL_CLUSTER
              value: 1=hearth-1.hearth-nodes:9092,2=hearth-2.hearth-nodes:9092,3=hearth-3.hearth-nodes:9092
            # To replace a lost volume or to add nodes, put these in the place of both, and leave them there:
            #- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            #- {name: HEARTH_PEER_ADDR, value: "$(POD_NAME).hearth-nodes:9092"}
            #- {name: HEARTH_JOIN, value: "hearth-1.hearth-nodes:9092,hearth-2.hearth-nodes:9092,hearth-3.hearth-nodes:9092"}
            # All nodes.
            - {name: HEARTH_HOST, value: "::"}
            - {name: HEARTH_NOBC, value: "true"}
            - {name: HEARTH_STORAGE, value: "rocksdb:/var/lib/hearth/names"}
            - {name: HEARTH_SNAPSHOT_DIR, value: /var/lib/hearth/snapshots}
            - {name: HEARTH_CLUSTER_KEY_FILE, value: /etc/hearth/cluster-key}
            - {name: HEARTH_HTTP, value: "9093"}
            - {name: HEARTH_HTTP_HOST, value: hearth}
            # For `kubectl exec … -- nsctl`: only the key administers.
            - {name: NSCTL_CLUSTER_KEY_FILE, value: /etc/hearth/cluster-key}
          ports:
            - {name: pyro, containerPort: 9090}
            - {name: peers, containerPort: 9092}
            - {name: http, containerPort: 9093}
          # /livez also answers while a node waits for the others, however long that takes. Both paths answer in the clear
          # on a server with TLS, and need no client certificate.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          # Programs are sent to this pod until all machines know that it ends. It serves them meanwhile.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/hearth}
            - {name: key, mountPath: /etc/hearth, readOnly: true}
      volumes:
        - name: key
          secret:
            secretName: hearth
            # Root owns the file, and the group of this pod may read it.
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 5Gi}
