{{- /* Who may edit or view a namespace may do so with its CretoClusters, too. */ -}}
{{- if and (.Values.crds).install .Values.rbac.create -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: creto-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [cretoai.io]
    resources: [cretoclusters, cretoclusters/scale, cretoclusters/status, cretobackups, cretobackups/status]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: creto-edit
  labels:
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [cretoai.io]
    resources: [cretoclusters, cretobackups]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [cretoai.io]
    resources: [cretoclusters/scale]
    verbs: [update, patch]
{{- end }}
