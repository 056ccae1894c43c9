{{- if not .Values.auth.existingSecret }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (include "balas.name" .) }}
{{- $kept := dig "data" "password" "" $installed | b64dec }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "balas.name" . }}
  {{- include "balas.metadata" (dict "root" .) | nindent 2 }}
data:
  password: {{ .Values.auth.password | default $kept | default (randAlphaNum 32) | b64enc | quote }}
{{- end }}
