# Masks personal data before the Collector queues it. Pass it as a second --config, after
# otel-collector.yaml. `make suite NAME=shippers` runs this file.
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
      # A structured body becomes JSON, in which the patterns find a member at any depth.
      - set(log.body, String(log.body)) where IsMap(log.body) or IsList(log.body)
      - set(log.cache["json"], true) where IsString(log.body) and IsMatch(log.body, "^\\s*[\\[{]")
      - >-
        replace_pattern(log.body, "\"password\"\\s*:\\s*(?:\"(?:[^\"\\\\]|\\\\.)*\"|\\[[^\\]]*\\]|[\\w.+-]+)",
        "\"password\":\"***\"") where IsString(log.body)
      - >-
        replace_pattern(log.body, "\"email\"\\s*:\\s*\"(?:[^\"\\\\]|\\\\.)*\"", "\"email\":\"***\"")
        where IsString(log.body) and "${env:MASK_KEY}" == ""
      - >-
        replace_pattern(log.body, "\"email\"\\s*:\\s*\"((?:[^\"\\\\]|\\\\.)*)\"", "${env:MASK_KEY}$$1",
        SHA256, "\"email\":\"%s\"") where IsString(log.body) and "${env:MASK_KEY}" != ""
      # In JSON the value ends with its string at the latest.
      - >-
        replace_pattern(log.body, "password=(?:[^\\s\"\\\\]|\\\\.)+", "password=***")
        where log.cache["json"] == true
      - >-
        replace_pattern(log.body, "password=\\S+", "password=***")
        where IsString(log.body) and log.cache["json"] == nil
service:
  pipelines:
    logs:
      processors: [transform/mask]
