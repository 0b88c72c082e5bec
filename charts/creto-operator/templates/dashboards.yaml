{{- if .Values.metrics.dashboards.enabled -}}
{{- range $path, $_ := .Files.Glob "monitoring/*dashboards/*.json" -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "creto-operator.name" $ }}-dashboard-{{ base $path | trimSuffix ".json" }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- merge (include "creto-operator.labels" $ | fromYaml) $.Values.metrics.dashboards.labels | toYaml | nindent 4 }}
data:
  cretoai-{{ base $path }}: |- {{- $.Files.Get $path | trim | nindent 4 }}
---
{{ end -}}
{{- end }}
