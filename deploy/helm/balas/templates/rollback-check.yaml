{{- if not (include "balas.isGroup" .) }}
{{- $name := include "balas.name" . }}
{{- $count := include "balas.nodeCount" . }}
# A rollback renders no template, so it passes no check. This fails it if the release has more pods than this revision.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-rollback
  {{- $hook := dict "helm.sh/hook" "pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- include "balas.metadata" (dict "root" . "annotations" $hook) | nindent 2 }}
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  template:
    {{- include "balas.jobPod" . | nindent 4 }}
      containers:
        - name: check
          {{- include "balas.container" . | nindent 10 }}
          args:
            - sh
            - -c
            - |
              if [ "$(getent ahosts {{ $name }}-nodes | grep -c STREAM)" -gt {{ $count }} ]; then
                  echo "This rollback would remove pods that may have slots, so nothing has changed."
                  echo "If Helm shows it as pending, run 'helm rollback' to the deployed revision. Then use 'helm upgrade'."
                  exit 1
              fi
          resources: {{- toYaml .Values.job.resources | nindent 12 }}
{{- end }}
