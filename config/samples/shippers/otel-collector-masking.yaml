# Masks personal data before the Collector queues it. Pass it as a second --config, after
# otel-collector.yaml. `make shippers` runs this file.
processors:
  transform/mask:
    # A record that cannot be masked is refused, and never passed on as it is.
    error_mode: propagate
    log_statements:
      - delete_key(log.attributes, "password")
      # Without a key, anybody could confirm a guess of the address by its hash.
      - delete_key(log.attributes, "email") where "${env:MASK_KEY}" == ""
      - >-
        set(log.attributes["email"],
        SHA256(Concat(["${env:MASK_KEY}", log.attributes["email"]], "")))
        where log.attributes["email"] != nil
      - replace_pattern(log.body, "password=\\S+", "password=***") where IsString(log.body)
service:
  pipelines:
    logs:
      processors: [transform/mask]
