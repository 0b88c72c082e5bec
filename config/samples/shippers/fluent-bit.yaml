# Fluent Bit 4.2 or later. Not tested. Keep the log files until their lines are in the ledger,
# because no setting rules out the two losses that are named below.
service:
  storage.path: /var/lib/fluent-bit
  # A power failure then spares all chunks but the open one, whose lines may be skipped.
  storage.sync: full
  # A chunk that gets 401 is never retried. This keeps it in /var/lib/fluent-bit/rejected.
  storage.keep.rejected: "on"
parsers:
  - name: event
    format: json
pipeline:
  inputs:
    - name: tail
      path: /var/log/app/audit.log
      db: /var/lib/fluent-bit/audit.db
      # By default, lines that exist at the first start are skipped.
      read_from_head: true
      # A longer line makes Fluent Bit stop following the file. The default is 32k.
      buffer_max_size: 8M
      # Without a parser each line becomes a string in "log", which hides its fields. Fluent Bit
      # serializes the event again, so its SHA-256 may differ from that of the line.
      parser: event
      storage.type: filesystem
  outputs:
    - name: http
      match: "*"
      host: ledger.example.com
      port: 8080
      uri: /v1/intake/audit
      # The default, msgpack, is not accepted.
      format: json_lines
      json_date_key: "false"
      compress: gzip
      # Restart Fluent Bit after a token rotation, before the old token expires.
      header: Authorization Bearer ${CRETO_TOKEN}
      tls: "on"
      tls.verify_hostname: "on"
      tls.ca_file: /etc/creto/ca.crt
      retry_limit: no_limits
