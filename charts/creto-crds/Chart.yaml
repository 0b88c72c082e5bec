apiVersion: v2
name: creto-crds
description: The API of CretoAI clusters. Kept when uninstalled, since deleting it would delete
  every CretoCluster.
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
