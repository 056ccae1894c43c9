# Only one pod may be away at a time. Kubernetes does not know which pods form a shard, and a group needs two of its three.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "balas.name" . }}
  {{- include "balas.metadata" (dict "root" .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "balas.nodeSelector" . | nindent 6 }}
