{{- /* The arguments are the root, the ID of the job, and whether it rebalances. */}}
{{- define "balas.formJob" -}}
{{- $id := index . 1 }}
{{- $rebalances := index . 2 }}
{{- with first . }}
{{- $name := include "balas.name" . -}}
backoffLimit: 10
template:
  {{- include "balas.jobPod" . | nindent 2 }}
    containers:
      - name: form
        {{- include "balas.container" . | nindent 8 }}
        command: [sh, /etc/balas-job/job.sh]
        args:
          - balas-form-cluster
          - {{ .Values.replicasPerMaster | int | quote }}
          {{- range include "balas.nodeCount" . | int | until }}
          - {{ $name }}-{{ . }}.{{ $name }}-nodes:6379
          {{- end }}
        env:
          {{- include "balas.login" . | nindent 10 }}
          - { name: JOB_ID, value: {{ quote $id }} }
          # Every release has these pods, and a rolling update stops only one of them at a time.
          - name: WITNESSES
            value: >-
              {{- range until 3 }}
              {{ $name }}-{{ . }}.{{ $name }}-nodes:6379
              {{- end }}
          - { name: BALAS_FORM_GROW, value: "yes" }
          - { name: BALAS_FORM_TIMEOUT, value: "600" }
          {{- if $rebalances }}
          - { name: BALAS_FORM_REBALANCE, value: "yes" }
          {{- end }}
        resources: {{- toYaml .Values.job.resources | nindent 10 }}
        volumeMounts:
          - { name: job, mountPath: /etc/balas-job, readOnly: true }
          {{- if .Values.tls.enabled }}
          {{- include "balas.tlsMount" . | nindent 10 }}
          {{- end }}
    volumes:
      - name: job
        configMap:
          name: {{ $name }}-job
      {{- if .Values.tls.enabled }}
      {{- include "balas.tlsVolume" . | nindent 6 }}
      {{- end }}
{{- end }}
{{- end }}

{{- if not (include "balas.isGroup" .) }}
{{- $name := include "balas.name" . }}
{{- /* If an upgrade raises `masters`, each attempt of its job, and of the jobs that replace it, finishes the move of slots. */}}
{{- $installed := include "balas.installed" . | fromJson }}
{{- $rebalances := gt (int .Values.masters) ($installed.masters | default .Values.masters | int) }}
{{- $last := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-job") | dig "data" dict }}
{{- if and (eq (get $last "rebalances") "true") (eq (get $last "masters") (int .Values.masters | toString)) }}
{{- $job := lookup "batch/v1" "Job" .Release.Namespace (print $name "-form-" (get $last "current-job")) }}
{{- $rebalances = or $rebalances (empty (dig "status" "succeeded" 0 $job)) }}
{{- end }}
{{- $id := print .Release.Revision (include "balas.formJob" (list . "" $rebalances)) | sha256sum | trunc 8 }}
# Creates the cluster, and adds the pods that are outside it. It is no hook, because with --wait, Helm would run that only
# when these pods are ready. A job cannot be changed or run again, so each revision has its own.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-form-{{ $id }}
  {{- include "balas.metadata" (dict "root" . "labels" (dict "app.kubernetes.io/component" "job")) | nindent 2 }}
spec: {{- include "balas.formJob" (list . $id $rebalances) | nindent 2 }}
---
# The jobs of all revisions share it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-job
  {{- include "balas.metadata" (dict "root" .) | nindent 2 }}
data:
  current-job: {{ quote $id }}
  # For the job of the next upgrade.
  masters: {{ int .Values.masters | quote }}
  rebalances: {{ quote $rebalances }}
  {{- (.Files.Glob "scripts/{common,job}.sh").AsConfig | nindent 2 }}
{{- end }}
