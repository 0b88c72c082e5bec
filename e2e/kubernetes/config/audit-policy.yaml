# Audits the requests of the scenario `gateway`, and what the demo creates and deletes.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - level: Metadata
    namespaces: [creto-audited]
  - level: Metadata
    namespaces: [creto-demo]
    verbs: [create, delete]
    resources:
      - {group: "", resources: [pods, persistentvolumeclaims, secrets]}
