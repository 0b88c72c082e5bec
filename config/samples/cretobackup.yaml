# An on-demand backup: each `kubectl create -f` starts a new one. The CretoCluster's spec.backup
# sets the destination; production.yaml has an example.
apiVersion: cretoai.io/v1alpha1
kind: CretoBackup
metadata:
  generateName: prod-
spec:
  cluster: prod
