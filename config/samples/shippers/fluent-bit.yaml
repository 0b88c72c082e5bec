# Fluent Bit. Not tested.
service:
  storage.path: /var/lib/fluent-bit
pipeline:
  inputs:
    - name: tail
      path: /var/log/app/audit.log
      db: /var/lib/fluent-bit/audit.db
      # By default, lines that exist at the first start are skipped.
      read_from_head: true
      # A longer line makes Fluent Bit stop following the file. The default is 32k.
      buffer_max_size: 8M
      storage.type: filesystem
  outputs:
    - name: http
      match: "*"
      host: ledger.example.com
      port: 443
      uri: /v1/intake/app
      # The default, msgpack, is not accepted.
      format: json_lines
      compress: gzip
      header: Authorization Bearer ${CRETO_TOKEN}
      tls: "on"
      tls.verify_hostname: "on"
      tls.ca_file: /etc/creto/ca.crt
      retry_limit: no_limits
