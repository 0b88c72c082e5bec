# Fluent Bit. Not tested.
service:
  storage.path: /var/lib/fluent-bit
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
      # Restart Fluent Bit after a token rotation.
      header: Authorization Bearer ${CRETO_TOKEN}
      tls: "on"
      tls.verify_hostname: "on"
      tls.ca_file: /etc/creto/ca.crt
      # This does not cover 401: rotate tokens with an overlap.
      retry_limit: no_limits
