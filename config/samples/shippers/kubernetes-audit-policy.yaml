# One event for each completed request. Higher levels log object bodies, including those of
# Secrets, and an entry cannot be erased.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages:
  - RequestReceived
rules:
  - level: Metadata
