{{- /* What the operator does in the namespaces of CretoClusters. Each verb has a caller in operator/src. */ -}}
{{- if .Values.rbac.create -}}
{{- /* One role in each namespace, or one for all of them. Its name is always the same, so that Helm
refuses a second operator for the same clusters: the two would work against each other. */ -}}
{{- range $namespace := include "creto-operator.namespaces" . | splitList "," | compact | default (list "") -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if $namespace }}Role{{ else }}ClusterRole{{ end }}
metadata:
  name: creto-operator-clusters
  {{- with $namespace }}
  namespace: {{ . | quote }}
  {{- end }}
  labels: {{- include "creto-operator.labels" $ | nindent 4 }}
rules:
  - apiGroups: [cretoai.io]
    resources: [cretoclusters]
    verbs: [get, list, watch]
  - apiGroups: [cretoai.io]
    resources: [cretoclusters/status, cretobackups/status]
    verbs: [patch]
  # The operator grants `create` to the CronJob of each cluster with a schedule. An account can only
  # grant rights that it has.
  - apiGroups: [cretoai.io]
    resources: [cretobackups]
    verbs: [get, list, watch, create, patch, delete]
  # Backups: the schedule, the right to ask for one, and the Jobs that upload and verify.
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [get, create, update, patch, delete]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    verbs: [get, create, update, patch, delete]
  # Owner references that block deletion need it where the admission plug-in
  # OwnerReferencesPermissionEnforcement is on.
  - apiGroups: [cretoai.io]
    resources: [cretoclusters/finalizers, cretobackups/finalizers]
    verbs: [update]
  # The operator deletes only the objects of a gateway that was switched off. The same plug-in needs
  # `delete` for a change of owner references, and owner references are how the data of a
  # CretoCluster goes with it or outlives it.
  - apiGroups: [apps]
    resources: [statefulsets, deployments]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [""]
    resources: [services, configmaps, serviceaccounts]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, watch, create, update, patch, delete]
  # spec.monitoring. Read by name, where the API is there.
  - apiGroups: [monitoring.coreos.com]
    resources: [servicemonitors, podmonitors, prometheusrules]
    verbs: [get, create, update, patch, delete]
  # spec.api.service.route, in the same way.
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes]
    verbs: [get, create, update, patch, delete]
  # The admin key. Never listed: read by name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, patch, delete]
  # `patch` gives running validators the labels of spec.inheritedMetadata.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, patch, delete]
  # A pod whose vote counts is evicted, so that the PodDisruptionBudget is asked.
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, watch, patch, delete]
  # Why the StatefulSet's pods are refused (quota, admission) stands in its Events alone.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if $namespace }}RoleBinding{{ else }}ClusterRoleBinding{{ end }}
metadata:
  name: creto-operator-clusters
  {{- with $namespace }}
  namespace: {{ . | quote }}
  {{- end }}
  labels: {{- include "creto-operator.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ if $namespace }}Role{{ else }}ClusterRole{{ end }}
  name: creto-operator-clusters
subjects:
  - kind: ServiceAccount
    name: {{ include "creto-operator.serviceAccount" $ | quote }}
    namespace: {{ $.Release.Namespace | quote }}
---
{{ end -}}
{{- /* Token reviews have no namespace: by them the operator knows which pod answers it. */}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "creto-operator.wide" . }}-attestation
  labels: {{- include "creto-operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  {{- if .Values.rbac.readNodes }}
  # The zone labels of the hosts that run validators, and whether there are several zones.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  {{- end }}
  {{- /* `helm upgrade --reuse-values` leaves this value unset. */}}
  {{- if ne (toString .Values.rbac.readStorageClasses) "false" }}
  # Whether the class of spec.storage exists.
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "creto-operator.wide" . }}-attestation
  labels: {{- include "creto-operator.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "creto-operator.wide" . }}-attestation
subjects:
  - kind: ServiceAccount
    name: {{ include "creto-operator.serviceAccount" . | quote }}
    namespace: {{ .Release.Namespace | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "creto-operator.name" . }}-lease
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "creto-operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "creto-operator.name" . }}-lease
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "creto-operator.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "creto-operator.name" . }}-lease
subjects:
  - kind: ServiceAccount
    name: {{ include "creto-operator.serviceAccount" . | quote }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
