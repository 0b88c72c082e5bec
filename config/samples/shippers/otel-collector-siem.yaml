# An OpenTelemetry Collector that sends the output of `cretoai search --follow` to a SIEM.
# The receiver and the extension are in the contrib distribution.
receivers:
  file_log:
    include: [/var/lib/creto-feed/feed.jsonl*]
    start_at: beginning
    # The offset in each file survives a restart.
    storage: file_storage
    # A longer line would be split. An event has up to 32 MiB, and its line has it twice.
    max_log_size: 128MiB
    retry_on_failure: { enabled: true, max_elapsed_time: 0s }
extensions:
  file_storage:
    # The directory must exist.
    directory: /var/lib/otelcol
    fsync: true
exporters:
  # Put your SIEM's exporter here, and keep the last two settings.
  otlp_http/siem:
    endpoint: https://siem.example.com
    retry_on_failure: { max_elapsed_time: 0s }
    sending_queue: { storage: file_storage }
service:
  extensions: [file_storage]
  pipelines:
    logs:
      receivers: [file_log]
      exporters: [otlp_http/siem]
