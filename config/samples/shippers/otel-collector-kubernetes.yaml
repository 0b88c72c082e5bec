# Two OpenTelemetry Collectors in different zones, for the ledger of production.yaml. Pods of their
# namespace send logs to http://collector:4318, or by gRPC to port 4317. Each Collector queues them
# on its disk until the ledger has acknowledged them.
#
# They need the Secret prod-client-shipper. In another namespace than the ledger's, first create a
# Secret of that name with the same url, token and ca.crt, and update it when the token is rotated.
apiVersion: v1
kind: ConfigMap
metadata: {name: collector}
data:
  config.yaml: |
    receivers:
      otlp:
        protocols:
          grpc:
            endpoint: "[${env:POD_IP}]:4317"
          http:
            endpoint: "[${env:POD_IP}]:4318"
    extensions:
      file_storage:
        directory: /var/lib/otelcol
        # A record is on the disk before its sender gets a response, and so survives a power failure.
        fsync: true
      # The exporter drops a batch after a 401. This reads a rotated token without a restart.
      bearertokenauth:
        filename: /etc/creto/token
        # Otherwise a start sends the queue before it has read the token.
        wait_for_token_file: true
        retry_on_failure: {enabled: true, interval: 1s, max_retries: 0}
    exporters:
      otlp_http/creto:
        # The exporter appends /v1/logs.
        endpoint: ${env:CRETO_URL}/v1/intake/audit
        auth:
          authenticator: bearertokenauth
        tls:
          ca_file: /etc/creto/ca.crt
        retry_on_failure:
          max_elapsed_time: 0s
        sending_queue:
          storage: file_storage
          queue_size: 1000000
          batch: {flush_timeout: 200ms, sizer: bytes, min_size: 262144}
    service:
      extensions: [bearertokenauth, file_storage]
      pipelines:
        logs:
          receivers: [otlp]
          exporters: [otlp_http/creto]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: collector}
spec:
  serviceName: collector
  replicas: 2
  # Otherwise a pod in a lost zone would keep the other one from being replaced.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: collector}
  template:
    metadata:
      labels: {app.kubernetes.io/name: collector}
    spec:
      automountServiceAccountToken: false
      affinity:
        podAntiAffinity:
          # A volume ties its pod to a zone for good, so a preference would not do. If all your Nodes
          # are in one zone, write kubernetes.io/hostname here.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: topology.kubernetes.io/zone
              labelSelector:
                matchLabels: {app.kubernetes.io/name: collector}
          # This separates the pods on Nodes that have no zone.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: collector}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: collector
          image: otel/opentelemetry-collector-contrib:0.165.0
          args: [--config=/etc/otelcol/config.yaml]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: CRETO_URL
              valueFrom: {secretKeyRef: {name: prod-client-shipper, key: url}}
          ports:
            - {name: otlp-grpc, containerPort: 4317}
            - {name: otlp-http, containerPort: 4318}
          readinessProbe:
            tcpSocket: {port: otlp-http}
            periodSeconds: 2
          resources:
            requests: {cpu: 50m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/otelcol, readOnly: true}
            - {name: creto, mountPath: /etc/creto, readOnly: true}
            - {name: queue, mountPath: /var/lib/otelcol}
      volumes:
        - {name: config, configMap: {name: collector}}
        # The kubelet updates these files when the Secret changes. It would not do so with a subPath.
        - {name: creto, secret: {secretName: prod-client-shipper}}
  volumeClaimTemplates:
    - metadata: {name: queue}
      spec:
        accessModes: [ReadWriteOnce]
        # An outage needs at least 1.1 GB an hour, at 1,000 events of 300 bytes a second.
        resources: {requests: {storage: 10Gi}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: collector}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: collector}
---
apiVersion: v1
kind: Service
metadata: {name: collector}
spec:
  selector: {app.kubernetes.io/name: collector}
  ports:
    - {name: otlp-grpc, port: 4317}
    - {name: otlp-http, port: 4318}
---
# The Collector asks for no token, so whoever reaches it writes to the ledger as the client shipper.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: collector}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: collector}
  ingress:
    - from:
        - podSelector: {} # all pods of this namespace; add a namespaceSelector for another one
      ports:
        - {port: otlp-grpc}
        - {port: otlp-http}
