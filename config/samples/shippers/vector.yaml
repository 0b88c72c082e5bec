# Vector. Not tested.
sources:
  audit:
    type: file
    include: [/var/log/app/audit.log]
sinks:
  creto:
    type: http
    inputs: [audit]
    uri: https://ledger.example.com/v1/intake/app
    encoding:
      codec: json
    compression: zstd
    auth:
      strategy: bearer
      token: ${CRETO_TOKEN}
    tls:
      ca_file: /etc/creto/ca.crt
    acknowledgements:
      enabled: true
    buffer:
      type: disk
      max_size: 1073741824
