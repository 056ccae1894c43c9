{{- if .Values.metrics.serviceMonitor.enabled }}
{{- $endpoint := dict "port" "http" }}
{{- with .Values.tls }}
{{- if .enabled }}
{{- $tls := dict "ca" (dict "secret" (dict "name" .existingSecret "key" .caKey)) }}
{{- /* Prometheus connects to the addresses of the pods, which are not in the certificate. */}}
{{- $_ := set $tls "serverName" (printf "%s-0.%s" (include "balas.name" $) (include "balas.nodeDomain" $)) }}
{{- if .authClients }}
{{- $_ := set $tls "cert" (dict "secret" (dict "name" .existingSecret "key" .certKey)) }}
{{- $_ := set $tls "keySecret" (dict "name" .existingSecret "key" .keyKey) }}
{{- end }}
{{- $endpoint = dict "port" "http" "scheme" "https" "tlsConfig" $tls }}
{{- end }}
{{- end }}
{{- range $key, $value := .Values.metrics.serviceMonitor.endpoint }}
{{- $_ := set $endpoint $key $value }}
{{- end }}
# Only the service of all pods has the port `http`, so pods that are not ready are scraped, too.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "balas.name" . }}
  {{- include "balas.metadata" (dict "root" . "labels" .Values.metrics.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "balas.selector" . | nindent 6 }}
  endpoints: {{- list $endpoint | toYaml | nindent 4 }}
{{- end }}
