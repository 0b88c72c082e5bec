{{- $enabled := .Values.metrics.serviceMonitor.enabled -}}
{{- $labels := merge (include "creto-operator.labels" . | fromYaml) .Values.metrics.serviceMonitor.labels -}}
{{- if include "creto-operator.createsMonitoring" (dict "root" . "enabled" $enabled "kind" "ServiceMonitor") -}}
{{- if .Values.metrics.service.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "creto-operator.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "creto-operator.selector" . | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.metrics.serviceMonitor.interval }}
---
{{ end -}}
{{- /* Only the headless Service of a CretoCluster has a port called metrics. */ -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "creto-operator.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  namespaceSelector:
    {{- with include "creto-operator.namespaces" . | splitList "," | compact }}
    matchNames: {{ toJson . }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: cretoai-node
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ .Values.metrics.serviceMonitor.interval }}
      relabelings:
        # The CretoCluster's name. The alerts and dashboards group by it.
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance]
          targetLabel: creto
{{- end }}
{{- if include "creto-operator.createsMonitoring" (dict "root" . "enabled" $enabled "kind" "PodMonitor") }}
{{- /* These pods are scraped by their labels. Of the backup pods, archivers and readers have the port. */}}
{{- range $name, $pods := dict "gateways" (list "cretoai-api" "metrics") "archive" (list "cretoai-backup" "status") }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "creto-operator.name" $ }}-{{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  namespaceSelector:
    {{- with include "creto-operator.namespaces" $ | splitList "," | compact }}
    matchNames: {{ toJson . }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ first $pods }}
  podMetricsEndpoints:
    - port: {{ last $pods }}
      path: /metrics
      interval: {{ $.Values.metrics.serviceMonitor.interval }}
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance]
          targetLabel: creto
{{- end }}
{{- end }}
