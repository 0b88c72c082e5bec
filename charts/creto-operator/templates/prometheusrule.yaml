{{- $enabled := .Values.metrics.prometheusRule.enabled -}}
{{- if include "creto-operator.createsMonitoring" (dict "root" . "enabled" $enabled "kind" "PrometheusRule") -}}
{{- /* OperatorAbsent fires for ever if nobody scrapes the operator. Who asks for the rules may have a monitor of their own. */ -}}
{{- $hasMonitor := include "creto-operator.createsMonitoring" (dict "root" . "enabled" .Values.metrics.serviceMonitor.enabled "kind" "ServiceMonitor") -}}
{{- $isScraped := and .Values.metrics.service.enabled (or $hasMonitor $enabled) -}}
{{- $base := .Values.metrics.prometheusRule.runbookBaseUrl | default "docs/runbooks" -}}
{{- range $path, $rules := .Files.Glob "monitoring/rules/*.yaml" -}}
{{- if or $isScraped (ne (base $path) "operator.yaml") -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "creto-operator.name" $ }}-{{ base $path | trimSuffix ".yaml" }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- merge (include "creto-operator.labels" $ | fromYaml) $.Values.metrics.prometheusRule.labels | toYaml | nindent 4 }}
spec: {{- toString $rules | replace "runbook_url: docs/runbooks/" (printf "runbook_url: %s/" $base) | nindent 2 }}
---
{{ end -}}
{{- end -}}
{{- end }}
