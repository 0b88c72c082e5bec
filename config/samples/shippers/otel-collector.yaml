# OpenTelemetry Collector. `make suite NAME=shippers` runs this file.
receivers:
  otlp:
    protocols:
      # The SDKs of Python and .NET choose gRPC unless they are told otherwise.
      grpc:
        endpoint: localhost:4317
      http:
        endpoint: localhost:4318
extensions:
  # Both are in the contrib distribution.
  file_storage:
    # The directory must exist.
    directory: /var/lib/otelcol
    # A record is on the disk before its sender gets a response, and so survives a power failure.
    fsync: true
  # The exporter drops a batch after a 401. This reads the file again whenever it changes, so write
  # a rotated token there before the old one expires.
  bearertokenauth:
    filename: /etc/creto/token
    # Otherwise a start sends the queue before it has read the token.
    wait_for_token_file: true
    retry_on_failure: { enabled: true, interval: 1s, max_retries: 0 }
exporters:
  # Before Collector 0.144 its name is otlphttp.
  otlp_http/creto:
    # The exporter appends /v1/logs.
    endpoint: https://ledger.example.com/v1/intake/audit
    auth:
      authenticator: bearertokenauth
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
  extensions: [bearertokenauth, file_storage]
  pipelines:
    logs:
      receivers: [otlp]
      exporters: [otlp_http/creto]
