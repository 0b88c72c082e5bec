{{ toYaml .Values.cluster }}
