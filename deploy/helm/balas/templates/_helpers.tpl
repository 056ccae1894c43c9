{{/* The names of pods and jobs add to this name, and must not exceed 63 characters. */}}
{{- define "balas.name" -}}
{{- ternary .Release.Name (printf "%s-balas" .Release.Name) (contains "balas" .Release.Name) | trunc 48 | trimSuffix "-" -}}
{{- end }}

{{- define "balas.nodeCount" -}}
{{- mul .Values.masters (add1 .Values.replicasPerMaster) -}}
{{- end }}

{{/* What follows the name of a pod in its host name. */}}
{{- define "balas.nodeDomain" -}}
{{- printf "%s-nodes.%s.svc.%s" (include "balas.name" .) .Release.Namespace .Values.clusterDomain -}}
{{- end }}

{{- define "balas.endpointType" -}}
{{- .Values.endpointType | default (ternary "hostname" "ip" (not (empty .Values.tls.enabled))) -}}
{{- end }}

{{- define "balas.secretName" -}}
{{- .Values.auth.existingSecret | default (include "balas.name" .) -}}
{{- end }}

{{/* Selects all pods of the release. */}}
{{- define "balas.selector" -}}
app.kubernetes.io/name: balas
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects the pods of the nodes, but not those of the jobs. */}}
{{- define "balas.nodeSelector" -}}
{{ include "balas.selector" . }}
app.kubernetes.io/component: node
{{- end }}

{{/*
The labels and annotations of an object or a pod. The argument has `root`, and can have `component`, `labels` and `annotations`.
No value can replace a label that a selector needs.
*/}}
{{- define "balas.metadata" -}}
{{- $own := include "balas.selector" .root | fromYaml }}
{{- with .component }}
{{- $_ := set $own "app.kubernetes.io/component" . }}
{{- else }}
{{- $_ := set $own "app.kubernetes.io/managed-by" .root.Release.Service }}
{{- end -}}
labels: {{- merge $own (.labels | default dict) (.root.Values.commonLabels | default dict) | toYaml | nindent 2 }}
{{- with merge dict (.annotations | default dict) (.root.Values.commonAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* What the pods of the nodes and of the jobs have in common. */}}
{{- define "balas.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- end }}

{{/* What the pods of the jobs have in common. */}}
{{- define "balas.jobPod" -}}
metadata:
  {{- $job := .Values.job }}
  {{- include "balas.metadata" (dict "root" . "component" "job" "labels" $job.podLabels "annotations" $job.podAnnotations) | nindent 2 }}
spec:
  {{- include "balas.pod" . | nindent 2 }}
  restartPolicy: Never
  # A job can be interrupted at any time, and that of the next upgrade waits for its end.
  terminationGracePeriodSeconds: 1
  {{- with dig "nodeAffinity" nil (.Values.affinity | default dict) }}
  affinity:
    nodeAffinity: {{- toYaml . | nindent 6 }}
  {{- end }}
{{- end }}

{{/* What all containers have in common. Without toJson, the tag 20261231 would become 2.0261231e+07. */}}
{{- define "balas.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion | toJson | trimAll `"`) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* The variables with which the tools connect to a node. */}}
{{- define "balas.login" -}}
- name: REDISCLI_AUTH
  valueFrom:
    secretKeyRef:
      name: {{ include "balas.secretName" . }}
      key: {{ if eq (toString .Values.auth.rotation) "switch" }}new-password{{ else }}password{{ end }}
{{- if .Values.tls.enabled }}
- { name: BALASCLI_TLS, value: "yes" }
- { name: BALASCLI_CACERT, value: /etc/balas-tls/ca.crt }
- { name: BALASCLI_CERT, value: /etc/balas-tls/tls.crt }
- { name: BALASCLI_KEY, value: /etc/balas-tls/tls.key }
{{- end }}
{{- end }}

{{- define "balas.tlsVolume" -}}
- name: tls
  secret:
    secretName: {{ .Values.tls.existingSecret | quote }}
    {{- if dig "fsGroup" nil (.Values.podSecurityContext | default dict) }}
    # 0440
    defaultMode: 288
    {{- end }}
    items:
      - { key: {{ quote .Values.tls.certKey }}, path: tls.crt }
      - { key: {{ quote .Values.tls.keyKey }}, path: tls.key }
      - { key: {{ quote .Values.tls.caKey }}, path: ca.crt }
{{- end }}

{{- define "balas.tlsMount" -}}
- { name: tls, mountPath: /etc/balas-tls, readOnly: true }
{{- end }}
