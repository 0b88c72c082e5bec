kind: ConfigMap
metadata:
  name: prod-genesis
