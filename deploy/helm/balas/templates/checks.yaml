{{- /* Refuses the combinations of values that the schema cannot explain. */}}
{{- if gt (int .Values.minSyncReplicas) (int .Values.replicasPerMaster) }}
{{- fail "minSyncReplicas is greater than replicasPerMaster, so no write could succeed." }}
{{- end }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- fail "tls.enabled needs tls.existingSecret, the name of a secret with a certificate, its key and its CA." }}
{{- end }}
{{- if and (not .Values.tls.enabled) (or .Values.tls.existingSecret .Values.tls.authClients) }}
{{- fail "tls.existingSecret and tls.authClients have no effect without tls.enabled=true." }}
{{- end }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "balas.name" .) }}
{{- if and (gt (dig "spec" "replicas" 0 $installed | int) (include "balas.nodeCount" . | int)) (not .Values.allowFewerPods) }}
{{- fail "This would remove pods that may have slots. Run 'balas cluster remove-node' for them, then set allowFewerPods=true." }}
{{- end }}
