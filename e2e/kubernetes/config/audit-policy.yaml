# Only the requests of the scenario `gateway` are audited.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - level: Metadata
    namespaces: [creto-audited]
