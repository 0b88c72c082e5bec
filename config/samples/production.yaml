# Four validators for production: a gateway with TLS and tokens behind a load balancer, and
# encrypted nightly backups. Create these Secrets in the same namespace:
#
#   prod-tls     from cert-manager, or: kubectl create secret tls prod-tls --cert=FILE --key=FILE
#   prod-tokens  see "Authentication" in docs/how-to/gateway.md
#   bucket       kubectl create secret generic bucket --from-literal=AWS_ACCESS_KEY_ID=ID --from-literal=AWS_SECRET_ACCESS_KEY=KEY
#   backup-key   kubectl create secret generic backup-key --from-literal=CRETO_BACKUP_KEY=$(openssl rand -hex 32)
#                Keep a copy elsewhere: backups cannot be restored without it.
apiVersion: cretoai.io/v1alpha1
kind: CretoCluster
metadata:
  name: prod
spec:
  replicas: 4
  storage:
    size: 50Gi # per node; can be increased but not decreased
  api:
    replicas: 2
    requestsPerSecond: 500
    service:
      type: LoadBalancer
    tls:
      secretName: prod-tls
    tokens:
      secretName: prod-tokens
  backup:
    schedule: "0 2 * * *"
    destination:
      s3:
        bucket: chains # must exist
        endpoint: https://s3.example.com # for AWS, omit this and set `region`
        credentialsSecret: bucket
      encryptionSecret: backup-key
