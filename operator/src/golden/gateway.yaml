apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  annotations:
    cretoai.io/admitted: ee39101fcc4494dc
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
  .pin: 0:409462bf58583c725c5c4f99594dc25cfd81954b3b106369b198050d86001738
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
    cretoai.io/admitted: ""
    cretoai.io/wanted: ""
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
    cretoai.io/admitted: 1383749639d99fe3
    cretoai.io/wanted: 0fef34a2bf8c5dce
    example.com/scheme: internal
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
  externalTrafficPolicy: Local
  ports:
  - name: api
    port: 8080
    protocol: TCP
    targetPort: api
  selector:
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-api
    cretoai.io/cluster: prod
  type: LoadBalancer
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    cretoai.io/admitted: 94c98a7e430e2f54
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
    cretoai.io/admitted: 59cfad8355905173
    cretoai.io/wanted: b64595d5f323c080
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
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: cretoai-api
          cretoai.io/cluster: prod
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
    cretoai.io/admitted: 4f3cc9d459542717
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
    cretoai.io/admitted: 74b3d94a9f853ebd
    cretoai.io/wanted: 05a071557c721ecb
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-api
    cretoai.io/cluster: prod
  name: prod-gateway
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
  - ports:
    - port: 8080
      protocol: TCP
  - from:
    - namespaceSelector: {}
    ports:
    - port: 9090
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/name: cretoai-api
      cretoai.io/cluster: prod
  policyTypes:
  - Ingress
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  annotations:
    cretoai.io/admitted: 29d543078808ccb4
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
    cretoai.io/admitted: fc28c8e0462d65b1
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
    cretoai.io/admitted: a3eb8cdf037a3ff7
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
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  annotations:
    cretoai.io/admitted: 44957915305152ff
    cretoai.io/wanted: cbc545ec71606099
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-api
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
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/managed-by: creto-operator
      app.kubernetes.io/name: cretoai-api
      cretoai.io/cluster: prod
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  annotations:
    cretoai.io/admitted: f96adbf2fd82f766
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
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  annotations:
    cretoai.io/admitted: 6e6a31324358135d
    cretoai.io/wanted: 0435b0fdb286d25b
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-node
    cretoai.io/cluster: prod
    release: prometheus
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
  podMetricsEndpoints:
  - interval: 15s
    path: /metrics
    port: metrics
    relabelings:
    - sourceLabels:
      - __meta_kubernetes_pod_label_app_kubernetes_io_instance
      targetLabel: creto
  selector:
    matchLabels:
      app.kubernetes.io/name: cretoai-api
      cretoai.io/cluster: prod
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  annotations:
    cretoai.io/admitted: 94eb67264a8f4534
    cretoai.io/wanted: 067bafe907836a59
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
  hostnames:
  - creto.example.com
  parentRefs:
  - name: public
  rules:
  - backendRefs:
    - name: prod-api
      port: 8080
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    cretoai.io/admitted: 536262201d4acd9d
    cretoai.io/wanted: a5403b108f942394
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
          value: 327a13df0f4eedb42f38afbe8e245a2a499b554e6e9d963f3b375930f0888e40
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
apiVersion: apps/v1
kind: Deployment
metadata:
  annotations:
    cretoai.io/admitted: ""
    cretoai.io/wanted: ""
  labels:
    app.kubernetes.io/instance: prod
    app.kubernetes.io/managed-by: creto-operator
    app.kubernetes.io/name: cretoai-api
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
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: cretoai-api
      cretoai.io/cluster: prod
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
    type: RollingUpdate
  template:
    metadata:
      annotations:
        cretoai.io/gateway-key: 21d980e5eb064c42ab3fd7e2831a88cde80ab910684205f43276c331f28e4347
        note: x
      labels:
        app.kubernetes.io/instance: prod
        app.kubernetes.io/managed-by: creto-operator
        app.kubernetes.io/name: cretoai-api
        cretoai.io/cluster: prod
        team: ledger
    spec:
      automountServiceAccountToken: false
      containers:
      - env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.name
        - name: CRETO_GENESIS
          value: /etc/cretoai/genesis/genesis
        - name: CRETO_NODE_ADDRESS
          value: https://{name}.prod-nodes.apps.svc:8080
        - name: CRETO_KEY
          value: /etc/cretoai/key/seed
        - name: CRETO_PIN_FILE
          value: /etc/cretoai/pin/pin
        - name: CRETO_TLS_CERTIFICATE
          value: /etc/cretoai/tls/tls.crt
        - name: CRETO_TLS_KEY
          value: /etc/cretoai/tls/tls.key
        - name: CRETO_TOKENS
          value: /etc/cretoai/tokens/tokens.toml
        - name: CRETO_REQUESTS_PER_SECOND
          value: "9"
        image: localhost/cretoai-api:1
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
        name: api
        ports:
        - containerPort: 8080
          name: api
          protocol: TCP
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
          requests:
            cpu: "1"
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
          runAsNonRoot: true
        volumeMounts:
        - mountPath: /etc/cretoai/genesis
          name: genesis
          readOnly: true
        - mountPath: /etc/cretoai/key
          name: key
          readOnly: true
        - mountPath: /etc/cretoai/tls
          name: tls
          readOnly: true
        - mountPath: /etc/cretoai/tokens
          name: tokens
          readOnly: true
        - mountPath: /etc/cretoai/pin
          name: pin
          readOnly: true
      enableServiceLinks: false
      imagePullSecrets:
      - name: registry
      nodeSelector:
        disk: fast
      priorityClassName: high
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 30
      tolerations:
      - effect: NoSchedule
        key: dedicated
        operator: Exists
      - effect: NoExecute
        key: node.kubernetes.io/not-ready
        operator: Exists
        tolerationSeconds: 30
      - effect: NoExecute
        key: node.kubernetes.io/unreachable
        operator: Exists
        tolerationSeconds: 30
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/name: cretoai-api
            cretoai.io/cluster: prod
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/name: cretoai-api
            cretoai.io/cluster: prod
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - configMap:
          defaultMode: 292
          items:
          - key: genesis
            path: genesis
          name: prod-genesis
        name: genesis
      - name: key
        secret:
          defaultMode: 288
          secretName: prod-gateway-key
      - name: tls
        secret:
          defaultMode: 288
          secretName: cert
      - name: tokens
        secret:
          defaultMode: 288
          secretName: tokens
      - configMap:
          defaultMode: 292
          items:
          - key: .pin
            path: pin
          name: prod-config
        name: pin
