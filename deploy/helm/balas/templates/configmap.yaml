{{- $minReplicas := include "balas.config" . | include "balas.directives" | fromJson | include "balas.minReplicas" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "balas.name" . }}
  {{- include "balas.metadata" (dict "root" .) | nindent 2 }}
data:
  redis.conf: |
    {{- include "balas.config" . | nindent 4 }}
  # For stop.sh: the other nodes of a shard that must be ready before one stops. With them, the shard accepts writes.
  needed-peers: {{ min (add1 $minReplicas) .Values.replicasPerMaster | quote }}
  # For the job of the next upgrade.
  masters: {{ int .Values.masters | quote }}
  # For the checks of the next upgrade.
  rotation: {{ .Values.auth.rotation | default "" | quote }}
  allow-fewer-pods: {{ .Values.allowFewerPods | default false | quote }}
  {{- (.Files.Glob "scripts/*").AsConfig | nindent 2 }}
