# Vector. Not tested.
# Since 0.57 Vector does not expand environment variables, so the token is in /etc/creto/token.
secret:
  creto:
    type: directory
    path: /etc/creto
    remove_trailing_whitespace: true
sources:
  audit:
    type: file
    # After a restart, the lines that the ledger lacks may be in a rotated file.
    include: ["/var/log/app/audit.log*"]
    # Longer lines are discarded. The default is 100 KiB.
    max_line_bytes: 8388608
sinks:
  creto:
    type: http
    inputs: [audit]
    uri: https://ledger.example.com/v1/intake/audit
    encoding:
      # The JSON codec would wrap each line, which hides its fields and changes its SHA-256.
      codec: raw_message
    framing:
      method: newline_delimited
    # By default a batch is dropped after 401 or 403, as during a token's rotation.
    retry_strategy:
      type: custom
      status_codes: [401, 403, 404, 408, 429, 500, 502, 503, 504]
    compression: zstd
    auth:
      strategy: bearer
      # Restart Vector after a token rotation. Until then it retries, and loses nothing.
      token: SECRET[creto.token]
    tls:
      ca_file: /etc/creto/ca.crt
    # The log file is the queue: Vector advances in it only after the ledger's 200. Add no disk
    # buffer, because that acknowledges a line before it has synced it.
    acknowledgements:
      enabled: true
