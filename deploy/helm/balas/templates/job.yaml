{{- define "balas.formJob" -}}
{{- $name := include "balas.name" . }}
{{- $count := include "balas.nodeCount" . | int }}
{{- /* If this upgrade raises `masters`, each attempt of the job finishes the move of slots that an earlier one has begun. */}}
{{- $mastersBefore := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "masters" .Values.masters -}}
backoffLimit: 10
template:
  {{- include "balas.jobPod" . | nindent 2 }}
    containers:
      - name: form
        {{- include "balas.container" . | nindent 8 }}
        args:
          - balas-form-cluster
          - {{ .Values.replicasPerMaster | int | quote }}
          {{- range until $count }}
          - {{ $name }}-{{ . }}.{{ $name }}-nodes:6379
          {{- end }}
        env:
          {{- include "balas.login" . | nindent 10 }}
          - { name: BALAS_FORM_GROW, value: "yes" }
          - { name: BALAS_FORM_TIMEOUT, value: "600" }
          {{- if gt (int .Values.masters) (int $mastersBefore) }}
          - { name: BALAS_FORM_REBALANCE, value: "yes" }
          {{- end }}
        resources: {{- toYaml .Values.job.resources | nindent 10 }}
        {{- if .Values.tls.enabled }}
        volumeMounts: {{- include "balas.tlsMount" . | nindent 10 }}
    volumes: {{- include "balas.tlsVolume" . | nindent 6 }}
        {{- end }}
{{- end }}

{{- $spec := include "balas.formJob" . }}
# Creates the cluster, and adds the pods that are outside it. It is no hook, because with --wait, Helm would run that only
# when these pods are ready. A job cannot be changed or run again, so each revision has its own.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "balas.name" . }}-form-{{ print .Release.Revision $spec | sha256sum | trunc 8 }}
  {{- include "balas.metadata" (dict "root" . "labels" (dict "app.kubernetes.io/component" "job")) | nindent 2 }}
spec: {{- $spec | nindent 2 }}
