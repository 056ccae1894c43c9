{{- $isGroup := include "balas.isGroup" . -}}
# The first contact of clients: any node of a cluster, or any proxy of a group, that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "balas.name" . }}
  {{- include "balas.metadata" (dict "root" . "labels" .Values.service.labels "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  selector: {{- include (ternary "balas.nodeSelector" "balas.proxySelector" (empty $isGroup)) . | nindent 4 }}
  ports:
    - { name: redis, port: 6379, targetPort: redis }
---
# The addresses of all pods. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "balas.name" . }}-nodes
  {{- include "balas.metadata" (dict "root" .) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "balas.nodeSelector" . | nindent 4 }}
  ports:
    - { name: redis, port: 6379, targetPort: redis }
    {{- if $isGroup }}
    - { name: sentinel, port: 26379, targetPort: sentinel }
    {{- else }}
    - { name: bus, port: 16379, targetPort: bus }
    {{- end }}
    - { name: http, port: 9121, targetPort: http }
