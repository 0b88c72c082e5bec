apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  annotations:
    cretoai.io/wanted: 58133f7b82dfd172
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
  name: prod-node
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
---
apiVersion: v1
data:
  node.toml: |
    # Made by creto-operator from the CretoCluster prod. Edits are put back: change the CretoCluster.
    [node]
    # Each pod takes its own name from POD_NAME.
    id = "prod"
    data_dir = "/data"
    log_level = "info"

    [consensus]
    algorithm = "bft"
    quorum_threshold = 0.67
    finality_timeout_ms = 500
    max_pending_vertices = 10000

    [network]
    listen_addr = "0.0.0.0:9000"
    quic_port = 9001
    bootstrap_peers = [
        "/dns4/prod-0.prod-nodes.apps.svc/udp/9001/quic",
        "/dns4/prod-1.prod-nodes.apps.svc/udp/9001/quic",
        "/dns4/prod-2.prod-nodes.apps.svc/udp/9001/quic",
        "/dns4/prod-3.prod-nodes.apps.svc/udp/9001/quic",
    ]

    [storage]
    backend = "rocksdb"
    path = "/data/db"
    cache_size_mb = 128
    write_buffer_mb = 32

    [crypto]
    signature_algorithm = "ml-dsa-87"
    hash_algorithm = "blake3"
    key_path = "/data/keys"

    [metrics]
    enabled = true
    port = 9090
    endpoint = "/metrics"
kind: ConfigMap
metadata:
  annotations:
    cretoai.io/wanted: 6f29101f6d79f38d
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
  name: prod-config
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    cretoai.io/wanted: eb2563cf39387453
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
  name: prod-api
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
spec:
  ports:
  - name: api
    port: 8080
    protocol: TCP
    targetPort: api
  selector:
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    cretoai.io/wanted: 9300eba8e76d1107
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
  name: prod-nodes
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
spec:
  clusterIP: None
  ports:
  - name: control
    port: 9000
    protocol: TCP
    targetPort: 9000
  - name: peers
    port: 9001
    protocol: UDP
    targetPort: 9001
  - name: metrics
    port: 9090
    protocol: TCP
    targetPort: 9090
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  annotations:
    cretoai.io/wanted: 77c03bb7435eebda
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
  name: prod-api
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
spec:
  ingress:
  - from:
    - podSelector: {}
    ports:
    - port: 8080
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/name: cretoai-node
      cretoai.io/cluster: prod
  policyTypes:
  - Ingress
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  annotations:
    cretoai.io/wanted: 081c06f9a78f697b
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
  name: prod-control
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
spec:
  ingress:
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: creto-system
      podSelector:
        matchLabels:
          app.kubernetes.io/name: creto-operator
    ports:
    - port: 9000
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/name: cretoai-node
      cretoai.io/cluster: prod
  policyTypes:
  - Ingress
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  annotations:
    cretoai.io/wanted: 5f2522401b31d8f0
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
  name: prod-metrics
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
spec:
  ingress:
  - from:
    - namespaceSelector: {}
    ports:
    - port: 9090
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/name: cretoai-node
      cretoai.io/cluster: prod
  policyTypes:
  - Ingress
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  annotations:
    cretoai.io/wanted: bb4e6428e29ba59b
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
  name: prod-peers
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
spec:
  ingress:
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: cretoai-node
          cretoai.io/cluster: prod
    ports:
    - port: 9001
      protocol: UDP
  podSelector:
    matchLabels:
      app.kubernetes.io/name: cretoai-node
      cretoai.io/cluster: prod
  policyTypes:
  - Ingress
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  annotations:
    cretoai.io/wanted: c70d7f838918b60e
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
  name: prod
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
spec:
  minAvailable: 3
  selector:
    matchLabels:
      app.kubernetes.io/managed-by: creto-operator
      app.kubernetes.io/name: cretoai-node
      cretoai.io/cluster: prod
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  annotations:
    cretoai.io/wanted: e784a8fe5a976595
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
    release: prometheus
  name: prod-nodes
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
spec:
  endpoints:
  - interval: 15s
    path: /metrics
    port: metrics
    relabelings:
    - sourceLabels:
      - __meta_kubernetes_pod_label_app_kubernetes_io_instance
      targetLabel: creto
  selector:
    matchLabels:
      app.kubernetes.io/name: cretoai-node
      cretoai.io/cluster: prod
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    cretoai.io/wanted: 6d68c278f5358a52
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
  name: prod
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
spec:
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: Parallel
  replicas: 4
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: cretoai-node
      cretoai.io/cluster: prod
  serviceName: prod-nodes
  template:
    metadata:
      annotations:
        cretoai.io/config: 15e7c23f8c7f10d23337c2ac6467526d832fa40977556a4479ac9fc27e257a1d
        note: x
      labels:
        app.kubernetes.io/instance: prod
        app.kubernetes.io/managed-by: creto-operator
        app.kubernetes.io/name: cretoai-node
        cretoai.io/cluster: prod
        team: ledger
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution: []
      automountServiceAccountToken: false
      containers:
      - args:
        - run
        - --config
        - /etc/cretoai/node.toml
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.namespace
        - name: POD_UID
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.uid
        - name: CRETO_CLUSTER_UID
          value: uid-1
        - name: CRETO_CONTROL_KEY
          value: a81eb0852726518a36da6a34f21aa8058a275bcc72ad6c6bf9ec8de06690be92
        - name: CRETO_TOKEN_PATH
          value: /var/run/secrets/creto/token
        image: registry.example/node:9
        imagePullPolicy: Always
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /health
            port: 9090
            scheme: HTTP
          periodSeconds: 10
          successThreshold: 1
          timeoutSeconds: 5
        name: node
        ports:
        - containerPort: 8080
          name: api
          protocol: TCP
        - containerPort: 9000
          name: control
          protocol: TCP
        - containerPort: 9001
          name: peers
          protocol: UDP
        - containerPort: 9090
          name: metrics
          protocol: TCP
        readinessProbe:
          failureThreshold: 2
          httpGet:
            path: /ready
            port: 9090
            scheme: HTTP
          periodSeconds: 2
          successThreshold: 1
          timeoutSeconds: 2
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: "1"
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
          runAsNonRoot: true
        startupProbe:
          failureThreshold: 150
          httpGet:
            path: /health
            port: 9090
            scheme: HTTP
          periodSeconds: 2
          successThreshold: 1
          timeoutSeconds: 2
        volumeMounts:
        - mountPath: /data
          name: data
        - mountPath: /etc/cretoai
          name: config
          readOnly: true
        - mountPath: /var/run/secrets/creto
          name: token
          readOnly: true
      enableServiceLinks: false
      imagePullSecrets:
      - name: registry
      nodeSelector:
        disk: fast
      priorityClassName: high
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: prod-node
      terminationGracePeriodSeconds: 30
      tolerations:
      - effect: NoSchedule
        key: dedicated
        operator: Exists
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/name: cretoai-node
            cretoai.io/cluster: prod
        maxSkew: 2
        topologyKey: rack
        whenUnsatisfiable: DoNotSchedule
      volumes:
      - configMap:
          defaultMode: 292
          name: prod-config
        name: config
      - name: token
        projected:
          defaultMode: 288
          sources:
          - serviceAccountToken:
              audience: creto.cretoai.io/uid-1
              expirationSeconds: 3600
              path: token
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      annotations:
        argocd.argoproj.io/compare-options: IgnoreExtraneous
        argocd.argoproj.io/sync-options: Prune=false,Delete=false
      labels:
        app.kubernetes.io/managed-by: creto-operator
        app.kubernetes.io/name: cretoai-node
        cretoai.io/cluster: prod
        cretoai.io/cluster-uid: uid-1
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 20Gi
      storageClassName: fast
---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-backup
    cretoai.io/cluster: prod
  name: prod-backup
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-backup
    cretoai.io/cluster: prod
  name: prod-backup
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
rules:
- apiGroups:
  - cretoai.io
  resources:
  - cretobackups
  verbs:
  - create
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-backup
    cretoai.io/cluster: prod
  name: prod-backup
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: prod-backup
subjects:
- kind: ServiceAccount
  name: prod-backup
  namespace: apps
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-backup
    cretoai.io/cluster: prod
  name: prod-backup
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
spec:
  ingress:
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: cretoai-backup
          cretoai.io/cluster: prod
    ports:
    - port: 9000
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/name: cretoai-node
      cretoai.io/cluster: prod
  policyTypes:
  - Ingress
---
apiVersion: batch/v1
kind: CronJob
metadata:
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-backup
    cretoai.io/cluster: prod
  name: prod-backup
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoCluster
    name: prod
    uid: uid-1
spec:
  concurrencyPolicy: Forbid
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      annotations:
        cretoai.io/revision: 5df66dd253a8a777
      labels:
        app.kubernetes.io/instance: prod
        app.kubernetes.io/managed-by: creto-operator
        app.kubernetes.io/name: cretoai-backup
        cretoai.io/cluster: prod
    spec:
      activeDeadlineSeconds: 1800
      backoffLimit: 6
      template:
        metadata:
          annotations:
            note: x
          labels:
            app.kubernetes.io/instance: prod
            app.kubernetes.io/managed-by: creto-operator
            app.kubernetes.io/name: cretoai-backup
            cretoai.io/cluster: prod
            team: ledger
        spec:
          automountServiceAccountToken: true
          containers:
          - args:
            - request
            - --cluster
            - prod
            - --name
            - $(JOB)
            command:
            - /usr/bin/cretoai-backup
            env:
            - name: JOB
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.labels['batch.kubernetes.io/job-name']
            - name: JOB_UID
              valueFrom:
                fieldRef:
                  apiVersion: v1
                  fieldPath: metadata.labels['batch.kubernetes.io/controller-uid']
            image: node:1
            imagePullPolicy: Always
            name: request
            resources:
              limits:
                memory: 2Gi
              requests:
                cpu: 10m
                memory: 32Mi
            securityContext:
              allowPrivilegeEscalation: false
              capabilities:
                drop:
                - ALL
              readOnlyRootFilesystem: true
              runAsNonRoot: true
            terminationMessagePolicy: FallbackToLogsOnError
          enableServiceLinks: false
          imagePullSecrets:
          - name: registry
          nodeSelector:
            disk: fast
          restartPolicy: OnFailure
          securityContext:
            fsGroup: 65532
            runAsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          serviceAccountName: prod-backup
          tolerations:
          - effect: NoSchedule
            key: dedicated
            operator: Exists
  schedule: 0 2 * * *
  startingDeadlineSeconds: 3600
  successfulJobsHistoryLimit: 1
  suspend: false
  timeZone: Europe/Berlin
---
apiVersion: v1
data:
  seed: BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=
immutable: true
kind: Secret
metadata:
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-backup
    cretoai.io/backup: b
    cretoai.io/cluster: prod
  name: b-upload-0
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoBackup
    name: b
    uid: uid
type: cretoai.io/archive-key
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    cretoai.io/node: prod-2
    cretoai.io/place: "{\"encryptionSecret\":\"backup-key\",\"s3\":{\"bucket\":\"chains\",\"caConfigMap\":\"ca\",\"credentialsSecret\":\"bucket\",\"endpoint\":\"https://s3.example\",\"kmsKeyId\":\"alias/chains\",\"prefix\":\"a\",\"region\":\"us-east-1\",\"virtualHosted\":true}}"
    cretoai.io/revision: 0cf7e51485d25dae
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-backup
    cretoai.io/backup: b
    cretoai.io/cluster: prod
  name: b-upload-0
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoBackup
    name: b
    uid: uid
spec:
  backoffLimit: 0
  podFailurePolicy:
    rules:
    - action: Ignore
      onPodConditions:
      - status: "True"
        type: DisruptionTarget
  template:
    metadata:
      annotations:
        note: x
      labels:
        app.kubernetes.io/instance: prod
        app.kubernetes.io/managed-by: creto-operator
        app.kubernetes.io/name: cretoai-backup
        cretoai.io/backup: b
        cretoai.io/cluster: prod
        team: ledger
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - create
        - --node=10.0.0.2:9000
        - --node-key=a
        - --node-name=prod-2
        - --cluster=apps/prod
        - --reader=/etc/key/seed
        - --result=/dev/termination-log
        command:
        - /usr/bin/cretoai-backup
        env:
        - name: AWS_ACCESS_KEY_ID
          valueFrom:
            secretKeyRef:
              key: AWS_ACCESS_KEY_ID
              name: bucket
              optional: false
        - name: AWS_SECRET_ACCESS_KEY
          valueFrom:
            secretKeyRef:
              key: AWS_SECRET_ACCESS_KEY
              name: bucket
              optional: false
        - name: AWS_SESSION_TOKEN
          valueFrom:
            secretKeyRef:
              key: AWS_SESSION_TOKEN
              name: bucket
              optional: true
        - name: CRETO_BACKUP_KEY
          valueFrom:
            secretKeyRef:
              key: CRETO_BACKUP_KEY
              name: backup-key
              optional: false
        - name: CRETO_BACKUP_OLD_KEYS
          valueFrom:
            secretKeyRef:
              key: CRETO_BACKUP_OLD_KEYS
              name: prod-backup-keyring
              optional: true
        - name: CRETO_CHAIN_ID
          value: ff
        - name: CRETO_BACKUP_BUCKET
          value: chains
        - name: CRETO_BACKUP_PREFIX
          value: a
        - name: CRETO_BACKUP_ENDPOINT
          value: https://s3.example
        - name: CRETO_BACKUP_REGION
          value: us-east-1
        - name: CRETO_BACKUP_CA
          value: /etc/ca/ca.crt
        - name: CRETO_BACKUP_VIRTUAL_HOSTED
          value: "true"
        - name: CRETO_BACKUP_KMS_KEY
          value: alias/chains
        - name: CRETO_BACKUP_CLIENT_LIST
          value: /etc/clients/list
        image: node:1
        imagePullPolicy: Always
        name: backup
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: 100m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
          runAsNonRoot: true
        volumeMounts:
        - mountPath: /etc/ca
          name: ca
          readOnly: true
        - mountPath: /etc/key
          name: key
          readOnly: true
        - mountPath: /etc/clients
          name: clients
          readOnly: true
      enableServiceLinks: false
      imagePullSecrets:
      - name: registry
      nodeSelector:
        disk: fast
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      tolerations:
      - effect: NoSchedule
        key: dedicated
        operator: Exists
      volumes:
      - configMap:
          name: ca
        name: ca
      - name: key
        secret:
          defaultMode: 288
          secretName: b-upload-0
      - name: clients
        secret:
          defaultMode: 288
          optional: true
          secretName: prod-api-clients
  ttlSecondsAfterFinished: 86400
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    cretoai.io/place: "{\"encryptionSecret\":\"backup-key\",\"s3\":{\"bucket\":\"chains\",\"caConfigMap\":\"ca\",\"credentialsSecret\":\"bucket\",\"endpoint\":\"https://s3.example\",\"kmsKeyId\":\"alias/chains\",\"prefix\":\"a\",\"region\":\"us-east-1\",\"virtualHosted\":true}}"
    cretoai.io/revision: 0cf7e51485d25dae
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-backup
    cretoai.io/backup: b
    cretoai.io/cluster: prod
  name: b-verify-0
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoBackup
    name: b
    uid: uid
spec:
  backoffLimit: 2
  podFailurePolicy:
    rules:
    - action: Ignore
      onPodConditions:
      - status: "True"
        type: DisruptionTarget
  template:
    metadata:
      annotations:
        note: x
      labels:
        app.kubernetes.io/instance: prod
        app.kubernetes.io/managed-by: creto-operator
        app.kubernetes.io/name: cretoai-backup
        cretoai.io/backup: b
        cretoai.io/cluster: prod
        team: ledger
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - verify
        - --chain-hash=cc
        - --prune
        - --keep=7
        - id
        - --result=/dev/termination-log
        command:
        - /usr/bin/cretoai-backup
        env:
        - name: AWS_ACCESS_KEY_ID
          valueFrom:
            secretKeyRef:
              key: AWS_ACCESS_KEY_ID
              name: bucket
              optional: false
        - name: AWS_SECRET_ACCESS_KEY
          valueFrom:
            secretKeyRef:
              key: AWS_SECRET_ACCESS_KEY
              name: bucket
              optional: false
        - name: AWS_SESSION_TOKEN
          valueFrom:
            secretKeyRef:
              key: AWS_SESSION_TOKEN
              name: bucket
              optional: true
        - name: CRETO_BACKUP_KEY
          valueFrom:
            secretKeyRef:
              key: CRETO_BACKUP_KEY
              name: backup-key
              optional: false
        - name: CRETO_BACKUP_OLD_KEYS
          valueFrom:
            secretKeyRef:
              key: CRETO_BACKUP_OLD_KEYS
              name: prod-backup-keyring
              optional: true
        - name: CRETO_CHAIN_ID
          value: ff
        - name: CRETO_BACKUP_BUCKET
          value: chains
        - name: CRETO_BACKUP_PREFIX
          value: a
        - name: CRETO_BACKUP_ENDPOINT
          value: https://s3.example
        - name: CRETO_BACKUP_REGION
          value: us-east-1
        - name: CRETO_BACKUP_CA
          value: /etc/ca/ca.crt
        - name: CRETO_BACKUP_VIRTUAL_HOSTED
          value: "true"
        - name: CRETO_BACKUP_KMS_KEY
          value: alias/chains
        - name: CRETO_BACKUP_CLIENT_LIST
          value: /etc/clients/list
        - name: CRETO_BACKUP_REREAD_LIMIT
          value: "65536"
        - name: CRETO_BACKUP_REREAD_WITHIN
          value: 168h
        image: node:1
        imagePullPolicy: Always
        name: backup
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: 100m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
          runAsNonRoot: true
        volumeMounts:
        - mountPath: /etc/ca
          name: ca
          readOnly: true
        - mountPath: /etc/clients
          name: clients
          readOnly: true
      enableServiceLinks: false
      imagePullSecrets:
      - name: registry
      nodeSelector:
        disk: fast
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      tolerations:
      - effect: NoSchedule
        key: dedicated
        operator: Exists
      volumes:
      - configMap:
          name: ca
        name: ca
      - name: clients
        secret:
          defaultMode: 288
          optional: true
          secretName: prod-api-clients
  ttlSecondsAfterFinished: 86400
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    cretoai.io/place: "{\"encryptionSecret\":\"backup-key\",\"s3\":{\"bucket\":\"chains\",\"caConfigMap\":\"ca\",\"credentialsSecret\":\"bucket\",\"endpoint\":\"https://s3.example\",\"kmsKeyId\":\"alias/chains\",\"prefix\":\"a\",\"region\":\"us-east-1\",\"virtualHosted\":true}}"
    cretoai.io/restores: >-
      id from
      {"encryptionSecret":"backup-key","s3":{"bucket":"chains","caConfigMap":"ca","credentialsSecret":"bucket","endpoint":"https://s3.example","kmsKeyId":"alias/chains","prefix":"a","region":"us-east-1","virtualHosted":true}}
    cretoai.io/revision: 0cf7e51485d25dae
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-backup
    cretoai.io/backup: b
    cretoai.io/cluster: prod
  name: b-restore
  namespace: apps
  ownerReferences:
  - apiVersion: cretoai.io/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: CretoBackup
    name: b
    uid: uid
spec:
  backoffLimit: 3
  podFailurePolicy:
    rules:
    - action: Ignore
      onPodConditions:
      - status: "True"
        type: DisruptionTarget
  template:
    metadata:
      annotations:
        note: x
      labels:
        app.kubernetes.io/instance: prod
        app.kubernetes.io/managed-by: creto-operator
        app.kubernetes.io/name: cretoai-backup
        cretoai.io/backup: b
        cretoai.io/cluster: prod
        team: ledger
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - restore
        - --writer=/etc/key/seed
        - --node=10.0.0.2:9000=a
        - id
        - --result=/dev/termination-log
        command:
        - /usr/bin/cretoai-backup
        env:
        - name: AWS_ACCESS_KEY_ID
          valueFrom:
            secretKeyRef:
              key: AWS_ACCESS_KEY_ID
              name: bucket
              optional: false
        - name: AWS_SECRET_ACCESS_KEY
          valueFrom:
            secretKeyRef:
              key: AWS_SECRET_ACCESS_KEY
              name: bucket
              optional: false
        - name: AWS_SESSION_TOKEN
          valueFrom:
            secretKeyRef:
              key: AWS_SESSION_TOKEN
              name: bucket
              optional: true
        - name: CRETO_BACKUP_KEY
          valueFrom:
            secretKeyRef:
              key: CRETO_BACKUP_KEY
              name: backup-key
              optional: false
        - name: CRETO_BACKUP_OLD_KEYS
          valueFrom:
            secretKeyRef:
              key: CRETO_BACKUP_OLD_KEYS
              name: prod-backup-keyring
              optional: true
        - name: CRETO_CHAIN_ID
          value: ff
        - name: CRETO_BACKUP_BUCKET
          value: chains
        - name: CRETO_BACKUP_PREFIX
          value: a
        - name: CRETO_BACKUP_ENDPOINT
          value: https://s3.example
        - name: CRETO_BACKUP_REGION
          value: us-east-1
        - name: CRETO_BACKUP_CA
          value: /etc/ca/ca.crt
        - name: CRETO_BACKUP_VIRTUAL_HOSTED
          value: "true"
        - name: CRETO_BACKUP_KMS_KEY
          value: alias/chains
        - name: CRETO_BACKUP_CLIENT_LIST
          value: /etc/clients/list
        - name: CRETO_RESTORE_CLUSTER
          value: apps/prod
        - name: CRETO_RESTORE_TEST_WRITE
          value: "true"
        image: node:1
        imagePullPolicy: Always
        name: backup
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: 100m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
          runAsNonRoot: true
        volumeMounts:
        - mountPath: /etc/ca
          name: ca
          readOnly: true
        - mountPath: /etc/key
          name: key
          readOnly: true
        - mountPath: /etc/clients
          name: clients
          readOnly: true
      enableServiceLinks: false
      imagePullSecrets:
      - name: registry
      nodeSelector:
        disk: fast
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      tolerations:
      - effect: NoSchedule
        key: dedicated
        operator: Exists
      volumes:
      - configMap:
          name: ca
        name: ca
      - name: key
        secret:
          defaultMode: 288
          secretName: b-restore
      - name: clients
        secret:
          defaultMode: 288
          optional: true
          secretName: prod-api-clients
  ttlSecondsAfterFinished: 86400
