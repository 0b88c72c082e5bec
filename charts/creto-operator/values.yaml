# Settings that every chart of a release shares.
global:
  # A registry that takes the place of the one in every repository below, such as
  # registry.example.com:5000/mirror.
  imageRegistry: ""

# For a chart that depends on this one (`condition: creto-operator.enabled`). The chart itself does
# not read it.
enabled: true

# Names of the objects. The default is creto-operator, whatever the release is called: one operator
# acts in a namespace. nameOverride replaces that name, and fullnameOverride takes precedence
# over nameOverride.
# The pods' label app.kubernetes.io/name stays creto-operator: the NetworkPolicies of CretoClusters
# let the operator in by it.
nameOverride: ""
fullnameOverride: ""

# Operators that run. One acts, the others stand by.
replicas: 1
revisionHistoryLimit: 3

# The operator's image. An empty tag means the chart's appVersion. A digest (sha256:...) takes
# precedence over the tag.
image:
  repository: localhost/cretoai-operator
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent

# The node's image for CretoClusters that name none. A cluster keeps the image that it began with:
# to upgrade one, set its spec.image.
nodeImage:
  repository: localhost/cretoai-node
  tag: ""
  digest: ""

# The gateway's image for CretoClusters with spec.api that name none.
gatewayImage:
  repository: localhost/cretoai-api
  tag: ""
  digest: ""

# Secrets that the operator's image is pulled with, such as [{name: registry}].
imagePullSecrets: []

# Look after CretoClusters of these namespaces alone, with a Role in each instead of a ClusterRole.
# The namespaces have to exist. Empty: all namespaces.
watchNamespaces: []
# Deprecated: one namespace, which is added to watchNamespaces.
watchNamespace: ""

# Levels of the log, in the syntax of RUST_LOG.
logLevel: info

# More arguments and environment variables for the operator.
extraArgs: []
extraEnv: []

serviceAccount:
  # False: the account called `name` exists already.
  create: true
  # Empty: the name of the operator's objects, or `default` where none is created.
  name: ""
  annotations: {}

rbac:
  # False: somebody else grants what templates/rbac.yaml lists.
  create: true
  # Whether the operator may get Nodes, to count zones for the condition FailureDomains.
  readNodes: true

# At least one of several operators stays during a drain. It is made only if replicas is above 1.
podDisruptionBudget:
  enabled: true

metrics:
  # A Service for the operator's /metrics.
  service:
    enabled: true
    annotations: {}
  # A ServiceMonitor for the operator, one for the nodes of all CretoClusters, and a PodMonitor for
  # their gateways. Like prometheusRule they are made only where the API monitoring.coreos.com/v1 is
  # there.
  serviceMonitor:
    enabled: false
    # They also tell Prometheus which monitors are its own, such as {release: prometheus}.
    labels: {}
    interval: 15s
  # The alerts of monitoring/rules.
  prometheusRule:
    enabled: false
    labels: {}
    # Where docs/runbooks of the version in use can be read, such as
    # https://git.example.com/cretoai/docs/runbooks. Empty: an alert's runbook_url is its page's
    # path in the repository.
    runbookBaseUrl: ""
  # Grafana's dashboards, each in a ConfigMap with the label that Grafana's sidecar looks for.
  dashboards:
    enabled: false
    labels:
      grafana_dashboard: "1"

# Let the platform choose users and groups of all pods, the operator's and those of CretoClusters. It
# has to choose an fsGroup, too, as OpenShift does. A change replaces the pods of CretoClusters.
platformUsers: false

# The pod's and the container's security contexts. The container's meets the restricted Pod Security
# Standard with the pod's.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  runAsNonRoot: true
  capabilities:
    drop: [ALL]

resources:
  requests:
    cpu: 20m
    memory: 48Mi
  limits:
    memory: 192Mi

# Labels on all objects, and more labels and annotations on the pods. The chart's own labels take
# precedence.
commonLabels: {}
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
# Empty: operators are spread over hosts where that is possible.
topologySpreadConstraints: []
priorityClassName: ""
