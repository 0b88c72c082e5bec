# OpenTelemetry Collector. `make shippers` runs this file.
receivers:
  otlp:
    protocols:
      http:
        endpoint: localhost:4318
extensions:
  # It is in the contrib distribution, and its directory must exist.
  file_storage:
    directory: /var/lib/otelcol
exporters:
  # Before Collector 0.144 its name is otlphttp.
  otlp_http/creto:
    # The exporter appends /v1/logs.
    endpoint: https://ledger.example.com/v1/intake/audit
    headers:
      # Restart the Collector after a token rotation.
      Authorization: Bearer ${env:CRETO_TOKEN}
    tls:
      ca_file: /etc/creto/ca.crt
    retry_on_failure:
      max_elapsed_time: 0s
    sending_queue:
      storage: file_storage
      # In requests. An application that sends each record alone soon fills the default of 1000.
      queue_size: 1000000
      batch: { flush_timeout: 200ms, sizer: bytes, min_size: 262144 }
service:
  extensions: [file_storage]
  pipelines:
    logs:
      receivers: [otlp]
      exporters: [otlp_http/creto]
