# An audit trail for a fleet of log shippers with up to 1,000 events a second. TLS, tokens, encrypted
# backups and continuous archiving are the defaults, so this file states only size and cost.
# docs/start/production.md installs it, and adds a public load balancer.
#
# Set the bucket at the end of this file, and create one Secret in the same namespace:
#
#   kubectl create secret generic bucket --from-literal=AWS_ACCESS_KEY_ID=ID --from-literal=AWS_SECRET_ACCESS_KEY=KEY
#
# The ledger takes writes once `kubectl creto recovery-file prod` has saved its backup key.
apiVersion: cretoai.io/v1alpha1
kind: CretoCluster
metadata:
  name: prod
spec:
  # Six validators decide with four, and so survive the loss of one of three zones.
  replicas: 6
  zones: 3 # a validator stays pending until its zone has a machine
  storage:
    size: 50Gi # per node; can be increased but not decreased
    autoExpand:
      maxSize: 500Gi # reached only while the bucket is unavailable
    records:
      maxSizeMb: 25000 # older records are served from the bucket
  api:
    replicas: 2
    # Events per second, for each token at each pod. The margin lets a backlog drain.
    requestsPerSecond: 5000
    intake:
      topics:
        - {name: audit, lingerMs: 1000} # small requests with current events share a decision
  backup:
    continuous:
      history: {replicas: 2}
    destination:
      s3:
        bucket: chains # must exist
        endpoint: https://s3.example.com # for AWS, omit this
        region: us-east-1
        credentialsSecret: bucket
