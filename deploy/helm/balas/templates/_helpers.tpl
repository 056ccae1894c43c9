{{/* The names of pods and jobs add to this name, and must not exceed 63 characters. */}}
{{- define "balas.name" -}}
{{- ternary .Release.Name (printf "%s-balas" .Release.Name) (contains "balas" .Release.Name) | trunc 48 | trimSuffix "-" -}}
{{- end }}

{{/* Not empty for a group. `helm upgrade --reuse-values` can leave the mode unset. */}}
{{- define "balas.isGroup" -}}
{{- if eq (toString .Values.mode) "group" }}true{{ end }}
{{- end }}

{{/* The shards of the release, as JSON with `masters` and `replicasPerMaster`. A group is one shard of three nodes. */}}
{{- define "balas.shape" -}}
{{- if include "balas.isGroup" . }}
{{- dict "masters" 1 "replicasPerMaster" 2 | toJson }}
{{- else }}
{{- pick .Values "masters" "replicasPerMaster" | toJson }}
{{- end }}
{{- end }}

{{- define "balas.nodeCount" -}}
{{- $shape := include "balas.shape" . | fromJson }}
{{- mul $shape.masters (add1 $shape.replicasPerMaster) -}}
{{- end }}

{{/* What follows the name of a pod in its host name. */}}
{{- define "balas.nodeDomain" -}}
{{- printf "%s-nodes.%s.svc.%s" (include "balas.name" .) .Release.Namespace .Values.clusterDomain -}}
{{- end }}

{{/* The addresses of a group's members, separated by spaces. HAProxy ignores search domains, so the names are complete. */}}
{{- define "balas.members" -}}
{{- range include "balas.nodeCount" . | int | until }}
{{- if . }} {{ end }}{{ include "balas.name" $ }}-{{ . }}.{{ include "balas.nodeDomain" $ }}:6379
{{- end }}
{{- end }}

{{/* Empty for a group, which does not redirect clients. */}}
{{- define "balas.endpointType" -}}
{{- if not (include "balas.isGroup" .) }}
{{- .Values.endpointType | default (ternary "hostname" "ip" (not (empty .Values.tls.enabled))) -}}
{{- end }}
{{- end }}

{{- define "balas.secretName" -}}
{{- .Values.auth.existingSecret | default (include "balas.name" .) -}}
{{- end }}

{{/* Selects all pods of the release. */}}
{{- define "balas.selector" -}}
app.kubernetes.io/name: balas
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects the pods of the nodes, but not those of the jobs or proxies. */}}
{{- define "balas.nodeSelector" -}}
{{ include "balas.selector" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "balas.proxySelector" -}}
{{ include "balas.selector" . }}
app.kubernetes.io/component: proxy
{{- end }}

{{/* The podAntiAffinity of pods that prefer separate machines. The argument is their selector, as YAML. */}}
{{- define "balas.separateMachines" -}}
preferredDuringSchedulingIgnoredDuringExecution:
  - weight: 100
    podAffinityTerm:
      topologyKey: kubernetes.io/hostname
      labelSelector:
        matchLabels: {{- . | nindent 10 }}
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

{{/* What all pods have in common. */}}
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

{{/* What all Balas containers have in common. Without toJson, the tag 20261231 would become 2.0261231e+07. */}}
{{- define "balas.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion | toJson | trimAll `"`) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{ include "balas.restricted" . }}
{{- end }}

{{- define "balas.restricted" -}}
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
