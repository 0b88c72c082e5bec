# Settings that every chart of a release shares.
global:
  # Overrides the registry of every image repository below, such as
  # registry.example.com:5000/mirror.
  imageRegistry: ""

# For a chart that depends on this one (`condition: creto-operator.enabled`). The chart itself does
# not read it.
enabled: true

# Resource names. The default is creto-operator regardless of the release name: one operator is
# active per namespace. nameOverride replaces that name, and fullnameOverride takes precedence over
# nameOverride. The pod label app.kubernetes.io/name stays creto-operator, because the
# NetworkPolicies of CretoClusters select the operator by it.
nameOverride: ""
fullnameOverride: ""

# Operator replicas. One is the leader; the others are on standby.
replicas: 1
revisionHistoryLimit: 3

# The operator's image. An empty tag means the chart's appVersion. A digest (sha256:...) takes
# precedence over the tag.
image:
  repository: localhost/cretoai-operator
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent

# The default node image for CretoClusters. A cluster keeps the image that it was created with: to
# upgrade it, set its spec.image.
nodeImage:
  repository: localhost/cretoai-node
  tag: ""
  digest: ""

# The default gateway image for CretoClusters.
gatewayImage:
  repository: localhost/cretoai-api
  tag: ""
  digest: ""

# Pull secrets for the operator's image, such as [{name: registry}].
imagePullSecrets: []

# Watch only these namespaces, with a Role in each instead of a ClusterRole. The namespaces must
# exist. Empty: all namespaces.
watchNamespaces: []
# Deprecated: one namespace, which is added to watchNamespaces.
watchNamespace: ""

# Log filter, in RUST_LOG syntax.
logLevel: info

# Extra arguments and environment variables for the operator.
extraArgs: []
extraEnv: []

serviceAccount:
  # False: use the existing ServiceAccount given in `name`.
  create: true
  # Empty: the operator's resource name, or `default` if create is false.
  name: ""
  annotations: {}

rbac:
  # False: you grant the permissions listed in templates/rbac.yaml.
  create: true
  # Whether the operator may get and list Nodes. It needs their zones for the condition
  # FailureDomains, and to require an even spread of validators under protocol 4.
  readNodes: true
  # Whether the operator may get StorageClasses, to warn of one that does not exist.
  readStorageClasses: true

# Keeps at least one operator pod available during a drain. Created only if replicas is above 1.
podDisruptionBudget:
  enabled: true

metrics:
  # A Service for the operator's /metrics.
  service:
    enabled: true
    annotations: {}
  # A ServiceMonitor for the operator, one for the nodes of all CretoClusters, and PodMonitors for
  # their gateways and archivers.
  serviceMonitor:
    # Unset: create them if Kubernetes has these kinds of the Prometheus Operator. True also prints
    # a note if its API is missing. False creates none.
    enabled:
    # Prometheus also selects monitors by these labels, such as {release: prometheus}.
    labels: {}
    interval: 15s
  # The alert rules in monitoring/rules.
  prometheusRule:
    # Unset, true or false, as for serviceMonitor.
    enabled:
    labels: {}
    # The URL of docs/runbooks for the installed version, such as
    # https://git.example.com/cretoai/docs/runbooks. Empty: an alert's runbook_url is the page's
    # path in the repository.
    runbookBaseUrl: ""
  # Grafana's dashboards, each in a ConfigMap with the label that Grafana's sidecar looks for.
  dashboards:
    enabled: false
    labels:
      grafana_dashboard: "1"

# Let the platform assign user and group IDs to all operator and CretoCluster pods. It must also
# assign an fsGroup, as OpenShift does. Changing this replaces the pods of CretoClusters.
platformUsers: false

# Pod and container security contexts. Together they meet the restricted Pod Security Standard.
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

crds:
  # Install the CustomResourceDefinitions too, instead of the chart creto-crds. They stay when this
  # release is uninstalled.
  install: false

# A standby takes over after this time. The leader exits if it cannot renew its lease for two
# thirds of it.
leaseSeconds: 45

# A busy host shares its CPUs by request, so a smaller one can cost the operator its lease. The
# CPU request is capped at a lower CPU limit.
resources:
  requests:
    cpu: 250m
    memory: 48Mi
  limits:
    memory: 256Mi

# Labels for all resources, and extra pod labels and annotations. The chart's own labels take
# precedence.
commonLabels: {}
podLabels: {}
podAnnotations: {}
nodeSelector: {}
# Unless these cover the taints of a lost Node, the operator leaves one after 30 s.
tolerations: []
affinity: {}
# Empty: operator pods are spread across hosts where possible.
topologySpreadConstraints: []
priorityClassName: ""
