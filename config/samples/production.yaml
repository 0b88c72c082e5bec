# Four validators for real data: behind a gateway with TLS and tokens, reached by a load balancer, and with encrypted
# backups every night. These Secrets of the same namespace are yours to make:
#
#   prod-tls     by cert-manager, or: kubectl create secret tls prod-tls --cert=FILE --key=FILE
#   prod-tokens  as "Authentication" in docs/how-to/gateway.md says
#   bucket       kubectl create secret generic bucket --from-literal=AWS_ACCESS_KEY_ID=ID --from-literal=AWS_SECRET_ACCESS_KEY=KEY
#   backup-key   kubectl create secret generic backup-key --from-literal=CRETO_BACKUP_KEY=$(openssl rand -hex 32)
#                Keep a copy of it elsewhere: whoever loses it loses the backups.
apiVersion: cretoai.io/v1alpha1
kind: CretoCluster
metadata:
  name: prod
spec:
  replicas: 4
  storage:
    size: 50Gi # of each node; it can grow, and never shrink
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
        bucket: chains # it has to exist
        endpoint: https://s3.example.com # leave it out for AWS, and set `region`
        credentialsSecret: bucket
      encryptionSecret: backup-key
