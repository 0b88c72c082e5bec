# An audit trail for a fleet of log shippers with up to 1,000 events a second: six validators, a
# gateway with TLS and tokens, and encrypted backups. The nodes keep recent records, and the bucket
# serves the older ones. docs/start/production.md installs it, and adds a public load balancer.
#
# Set the bucket at the end of this file, and create one Secret in the same namespace:
#
#   kubectl create secret generic bucket --from-literal=AWS_ACCESS_KEY_ID=ID --from-literal=AWS_SECRET_ACCESS_KEY=KEY
#
# Once the cluster is Ready, run `kubectl creto recovery-file prod`: it saves the backup key.
apiVersion: cretoai.io/v1alpha1
kind: CretoCluster
metadata:
  name: prod
  annotations:
    # Lets Helm, Flux and Argo CD take a hibernated cluster for finished.
    cretoai.io/ready-when-hibernated: omit
    # Six validators decide with four, and so survive the loss of one of three zones. The operator
    # then requires an even spread over the zones that exist. This cannot be undone, and verifiers
    # before 0.9 reject the receipts; see docs/how-to/upgrade.md.
    cretoai.io/protocol-version: "4"
spec:
  replicas: 6
  storage:
    size: 50Gi # per node; can be increased but not decreased
    autoExpand:
      maxSize: 500Gi # reached only while the bucket is unavailable
    records:
      maxSizeMb: 25000 # older records are served from the bucket
      requireArchived: true
  api:
    replicas: 2
    # Events per second, for each token at each pod. The margin lets a backlog drain.
    requestsPerSecond: 5000
    accessRecord: bestEffort # reads and refusals become entries of the topic creto.access
    intake:
      topics:
        - {name: audit, lingerMs: 1000} # small requests with current events share a decision
    tls:
      generate: true # or secretName, for a certificate from cert-manager
    clients: # each gets the Secret prod-client-NAME
      - {name: shipper, roles: [submit], topics: [audit]}
      - {name: auditor, roles: [read, extract]}
      - {name: monitor, roles: [monitor]}
  backup:
    schedule: "0 2 * * *"
    retention: {count: 7} # backups to keep; each has the whole history
    continuous:
      history: {replicas: 2}
    generateKey: true
    waitForRestore: true # start no empty ledger if the bucket has this one
    destination:
      s3:
        bucket: chains # must exist
        endpoint: https://s3.example.com # for AWS, omit this
        region: us-east-1
        credentialsSecret: bucket
