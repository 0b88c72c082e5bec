# The scenario `gateway` forwards this address of the cluster's own network to a gateway.
apiVersion: v1
kind: Config
clusters:
  - name: creto
    cluster: {server: "http://127.0.0.1:18514/v1/intake/kubernetes"}
contexts:
  - {name: audit, context: {cluster: creto}}
current-context: audit
