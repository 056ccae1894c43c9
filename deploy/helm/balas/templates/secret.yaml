{{- if not .Values.auth.existingSecret }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (include "balas.name" .) }}
{{- $kept := dig "data" "password" "" $installed | b64dec }}
{{- $password := .Values.auth.password | default $kept | default (randAlphaNum 32) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "balas.name" . }}
  {{- include "balas.metadata" (dict "root" .) | nindent 2 }}
data:
  password: {{ $password | b64enc | quote }}
  # After a rotation, the pods that have not been replaced yet still need this key.
  new-password: {{ .Values.auth.newPassword | default $password | b64enc | quote }}
{{- end }}
