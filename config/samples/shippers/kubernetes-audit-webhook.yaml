# kube-apiserver's audit webhook. scripts/long/shippers runs this file with kube-apiserver 1.34.
#   --audit-policy-file=kubernetes-audit-policy.yaml
#   --audit-webhook-config-file=kubernetes-audit-webhook.yaml
#   --audit-webhook-batch-max-wait=2s
#   --audit-log-path=/var/log/kubernetes/audit.log
# The webhook queues in memory. It drops a batch after five attempts, and counts it in
# apiserver_audit_error_total. The log file then still has those events.
apiVersion: v1
kind: Config
clusters:
  - name: creto
    cluster:
      # The token is sent only over HTTPS.
      server: https://ledger.example.com/v1/intake/audit
      certificate-authority: /etc/creto/ca.crt
users:
  - name: kube-apiserver
    user:
      # The API server reads this file again every minute, so a rotation needs no restart.
      tokenFile: /etc/creto/token
contexts:
  - name: audit
    context: { cluster: creto, user: kube-apiserver }
current-context: audit
