# An OpenTelemetry Collector for the ledger of production.yaml. Pods of its namespace send their logs
# to http://collector:4318. It queues them on disk until the ledger has acknowledged them.
#
# It needs the Secret prod-client-shipper. In another namespace than the ledger's, first create a
# Secret of that name with the same url, token and ca.crt.
apiVersion: v1
kind: ConfigMap
metadata: {name: collector}
data:
  config.yaml: |
    receivers:
      otlp:
        protocols:
          http:
            endpoint: "[${env:POD_IP}]:4318"
    extensions:
      file_storage:
        directory: /var/lib/otelcol
    exporters:
      otlp_http/creto:
        # The exporter appends /v1/logs.
        endpoint: ${env:CRETO_URL}/v1/intake/audit
        headers:
          Authorization: Bearer ${env:CRETO_TOKEN}
        tls:
          ca_file: /etc/creto/ca.crt
        retry_on_failure:
          max_elapsed_time: 0s
        sending_queue:
          storage: file_storage
          queue_size: 1000000
          batch: {flush_timeout: 200ms, sizer: bytes, min_size: 262144}
    service:
      extensions: [file_storage]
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
  selector:
    matchLabels: {app.kubernetes.io/name: collector}
  template:
    metadata:
      labels: {app.kubernetes.io/name: collector}
    spec:
      automountServiceAccountToken: false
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
            # After a token's rotation, run: kubectl rollout restart statefulset collector
            - name: CRETO_TOKEN
              valueFrom: {secretKeyRef: {name: prod-client-shipper, key: token}}
          ports:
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
        - name: creto
          secret:
            secretName: prod-client-shipper
            items: [{key: ca.crt, path: ca.crt}]
  volumeClaimTemplates:
    - metadata: {name: queue}
      spec:
        accessModes: [ReadWriteOnce]
        # An outage needs at least 1.1 GB an hour, at 1,000 events of 300 bytes a second.
        resources: {requests: {storage: 10Gi}}
---
apiVersion: v1
kind: Service
metadata: {name: collector}
spec:
  selector: {app.kubernetes.io/name: collector}
  ports:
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
        - {port: otlp-http}
