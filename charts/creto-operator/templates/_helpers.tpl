{{- /* One operator acts in a namespace, so its objects have a fixed name by default. */ -}}
{{- define "creto-operator.name" -}}
{{- .Values.fullnameOverride | default .Values.nameOverride | default "creto-operator" -}}
{{- end -}}

{{- /* Objects outside the release's namespace also carry that namespace in their name. */ -}}
{{- define "creto-operator.wide" -}}{{ .Release.Namespace }}-{{ include "creto-operator.name" . }}{{- end -}}

{{- /* A release, a namespace or an account may be called 1234, which YAML takes for a number without quotes. */ -}}
{{- define "creto-operator.selector" -}}
app.kubernetes.io/name: creto-operator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- /* A version as a label value: no +, at most 63 characters, and an alphanumeric one last. */ -}}
{{- define "creto-operator.labelValue" -}}
{{- regexReplaceAll "[^A-Za-z0-9]+$" (. | replace "+" "_" | trunc 63) "" -}}
{{- end -}}

{{- /* The watched namespaces, separated by commas. watchNamespace is the deprecated form. */ -}}
{{- define "creto-operator.namespaces" -}}
{{- append (.Values.watchNamespaces | default list) .Values.watchNamespace | compact | uniq | join "," -}}
{{- end -}}

{{- /* The chart's own labels come before commonLabels, so that no key appears twice. */ -}}
{{- define "creto-operator.labels" -}}
{{- $own := dict
  "app.kubernetes.io/name" "creto-operator"
  "app.kubernetes.io/instance" .Release.Name
  "app.kubernetes.io/version" (include "creto-operator.labelValue" .Chart.AppVersion)
  "app.kubernetes.io/managed-by" .Release.Service
  "helm.sh/chart" (include "creto-operator.labelValue" (printf "%s-%s" .Chart.Name .Chart.Version)) -}}
{{- merge $own .Values.commonLabels | toYaml -}}
{{- end -}}

{{- /*
Prints "true" if objects of a kind of the Prometheus Operator are created. Takes {root, enabled, kind}.
Some clusters define only a few of its kinds, and the default must not fail an installation there.
*/ -}}
{{- define "creto-operator.createsMonitoring" -}}
{{- $apis := .root.Capabilities.APIVersions -}}
{{- if kindIs "bool" .enabled -}}
{{- if and .enabled ($apis.Has "monitoring.coreos.com/v1") }}true{{ end -}}
{{- else if $apis.Has (print "monitoring.coreos.com/v1/" .kind) -}}
true
{{- end -}}
{{- end -}}

{{- define "creto-operator.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (ternary (include "creto-operator.name" .) "default" .Values.serviceAccount.create) -}}
{{- end -}}

{{- /* A repository's first part is its registry if it has a dot or a port or is localhost, as for docker. */ -}}
{{- define "creto-operator.repository" -}}
{{- $registry := .root.Values.global.imageRegistry -}}
{{- $parts := splitList "/" .image.repository -}}
{{- if not $registry -}}
{{- .image.repository -}}
{{- else if and (gt (len $parts) 1) (regexMatch "[.:]|^localhost$" (first $parts)) -}}
{{- $registry }}/{{ rest $parts | join "/" -}}
{{- else -}}
{{- $registry }}/{{ .image.repository -}}
{{- end -}}
{{- end -}}

{{- /* The image to run. Takes {root, image}. */ -}}
{{- define "creto-operator.image" -}}
{{- $repository := include "creto-operator.repository" . -}}
{{- if .image.digest -}}
{{- $repository }}@{{ .image.digest -}}
{{- else -}}
{{- $repository }}:{{ .image.tag | default .root.Chart.AppVersion | replace "+" "_" -}}
{{- end -}}
{{- end -}}

{{- define "creto-operator.podSecurityContext" -}}
{{- $context := .Values.podSecurityContext | default dict -}}
{{- if .Values.platformUsers }}{{ $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}{{ end -}}
{{- include "creto-operator.withoutNulls" $context -}}
{{- end -}}

{{- /* A security context without the fields that are null: the platform fills these in. */ -}}
{{- define "creto-operator.withoutNulls" -}}
{{- $kept := dict -}}
{{- range $key, $value := . -}}
{{- if not (kindIs "invalid" $value) -}}{{- $_ := set $kept $key $value -}}{{- end -}}
{{- end -}}
{{- with $kept }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{- define "creto-operator.millicores" -}}
{{- $cpu := toString . -}}
{{- mulf (trimSuffix "m" $cpu) (ternary 1 1000 (hasSuffix "m" $cpu)) -}}
{{- end }}

{{- /* The API server refuses a request above its limit. */}}
{{- define "creto-operator.resources" -}}
{{- $resources := deepCopy (.Values.resources | default dict) -}}
{{- $limit := ($resources.limits).cpu -}}
{{- $request := ($resources.requests).cpu -}}
{{- if and $limit $request -}}
{{- if lt (include "creto-operator.millicores" $limit | float64) (include "creto-operator.millicores" $request | float64) -}}
{{- $_ := set $resources.requests "cpu" $limit -}}
{{- end -}}
{{- end -}}
{{- toYaml $resources -}}
{{- end }}
