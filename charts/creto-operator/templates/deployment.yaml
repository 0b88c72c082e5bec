apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "creto-operator.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "creto-operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  revisionHistoryLimit: {{ .Values.revisionHistoryLimit }}
  selector:
    matchLabels: {{- include "creto-operator.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "creto-operator.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "creto-operator.serviceAccount" . | quote }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      terminationGracePeriodSeconds: 20
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "creto-operator.podSecurityContext" . }}
      securityContext: {{- . | nindent 8 }}
      {{- end }}
      containers:
        - name: operator
          image: {{ include "creto-operator.image" (dict "root" . "image" .Values.image) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy | default "IfNotPresent" }}
          {{- with .Values.extraArgs }}
          args: {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: CRETO_NODE_IMAGE
              value: {{ include "creto-operator.image" (dict "root" . "image" .Values.nodeImage) | quote }}
            - name: CRETO_GATEWAY_IMAGE
              value: {{ include "creto-operator.image" (dict "root" . "image" .Values.gatewayImage) | quote }}
            {{- with include "creto-operator.namespaces" . | splitList "," | compact }}
            - name: CRETO_WATCH_NAMESPACE
              value: {{ join "," . | quote }}
            {{- end }}
            {{- if .Values.platformUsers }}
            - name: CRETO_PLATFORM_USERS
              value: "true"
            {{- end }}
            {{- with .Values.leaseSeconds }}
            - name: CRETO_LEASE_SECONDS
              value: {{ . | quote }}
            {{- end }}
            - name: RUST_LOG
              value: {{ .Values.logLevel | quote }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: http
              containerPort: 8080
              protocol: TCP
          startupProbe:
            httpGet:
              path: /health
              port: http
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /health
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /ready
              port: http
            periodSeconds: 2
          {{- with include "creto-operator.withoutNulls" .Values.securityContext }}
          securityContext: {{- . | nindent 12 }}
          {{- end }}
          {{- with .Values.resources }}
          resources: {{- include "creto-operator.resources" $ | nindent 12 }}
          {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- $tolerations := .Values.tolerations | default list }}
      {{- range $taint := list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" }}
      {{- $covered := false }}
      {{- range $tolerations }}
      {{- if and (has (.key | default "") (list "" $taint)) (has (.effect | default "") (list "" "NoExecute")) }}
      {{- $covered = true }}
      {{- end }}
      {{- end }}
      {{- if not $covered }}
      {{- $tolerations = append $tolerations (dict "key" $taint "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 30) }}
      {{- end }}
      {{- end }}
      tolerations: {{- toYaml $tolerations | nindent 8 }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml .Values.topologySpreadConstraints | nindent 8 }}
      {{- else if gt (int .Values.replicas) 1 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "creto-operator.selector" . | nindent 14 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
