# OpenTelemetry Collector. Not tested; scripts/long/shippers tests OTLP with the Python SDK.
receivers:
  otlp:
    protocols:
      http:
        endpoint: localhost:4318
extensions:
  file_storage:
    directory: /var/lib/otelcol
exporters:
  otlphttp/creto:
    # The exporter appends /v1/logs.
    endpoint: https://ledger.example.com/v1/intake/otel
    headers:
      Authorization: Bearer ${env:CRETO_TOKEN}
    tls:
      ca_file: /etc/creto/ca.crt
    retry_on_failure:
      max_elapsed_time: 0s
    sending_queue:
      storage: file_storage
service:
  extensions: [file_storage]
  pipelines:
    logs:
      receivers: [otlp]
      exporters: [otlphttp/creto]
