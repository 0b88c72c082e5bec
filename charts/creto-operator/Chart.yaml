apiVersion: v2
name: creto-operator
description: Runs CretoAI clusters, chains that tolerate malicious nodes, from one resource. Needs
  the chart creto-crds.
type: application
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.30.0-0"
keywords: [consensus, ledger, byzantine-fault-tolerance, post-quantum]
icon: data:image/svg+xml;base64,PHN2ZyB4bWxucz0iaHR0cDovL3d3dy53My5vcmcvMjAwMC9zdmciIHZpZXdCb3g9IjAgMCA4IDgiPjxjaXJjbGUgY3g9IjIiIGN5PSIyIiByPSIxLjUiLz48Y2lyY2xlIGN4PSI2IiBjeT0iMiIgcj0iMS41Ii8+PGNpcmNsZSBjeD0iMiIgY3k9IjYiIHI9IjEuNSIvPjxjaXJjbGUgY3g9IjYiIGN5PSI2IiByPSIxLjUiLz48L3N2Zz4=
annotations:
  artifacthub.io/category: database
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Deep Insights
  artifacthub.io/crds: |
    - kind: CretoCluster
      version: v1alpha1
      name: cretoclusters.cretoai.io
      displayName: CretoAI cluster
      description: A chain of validators that tolerates malicious ones
    - kind: CretoBackup
      version: v1alpha1
      name: cretobackups.cretoai.io
      displayName: Backup of a CretoAI cluster
      description: A backup of such a chain in an S3 bucket, downloaded again and verified
  artifacthub.io/crdsExamples: |
    - apiVersion: cretoai.io/v1alpha1
      kind: CretoCluster
      metadata: { name: prod }
      spec: { replicas: 4 }
    - apiVersion: cretoai.io/v1alpha1
      kind: CretoBackup
      metadata: { name: now }
      spec: { cluster: prod }
