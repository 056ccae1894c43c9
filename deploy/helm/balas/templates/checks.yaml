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
{{- $auth := .Values.auth }}
{{- if and $auth.rotation (not $auth.newPassword) (not $auth.existingSecret) }}
{{- fail "auth.rotation needs auth.newPassword, or an auth.existingSecret with the key new-password." }}
{{- end }}
{{- if contains "\n" (toString $auth.newPassword) }}
{{- fail "auth.newPassword has a line feed, which would be a part of the password. Write its file with printf %s." }}
{{- end }}
{{- /* During each step of a rotation, the old and the new pods must accept each other. */}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (include "balas.name" .) }}
{{- $before := dig "data" "rotation" "" . }}
{{- if and (not $before) (eq (toString $auth.rotation) "switch") }}
{{- fail "The running pods do not accept the new password. Upgrade with auth.rotation=add first." }}
{{- end }}
{{- if or $before $auth.rotation }}
{{- $secret := lookup "v1" "Secret" $.Release.Namespace (include "balas.secretName" $) }}
{{- $old := dig "data" "password" "" $secret | b64dec }}
{{- $new := dig "data" "new-password" "" $secret | b64dec }}
{{- $given := ternary $auth dict (empty $auth.existingSecret) }}
{{- $next := $given.password | default $old }}
{{- if $auth.rotation }}
{{- if or (ne $next $old) (and $before (ne ($given.newPassword | default $new) $new)) }}
{{- fail "The running pods have other passwords. auth.password and auth.newPassword cannot change while auth.rotation is set." }}
{{- end }}
{{- else if eq $before "add" }}
{{- if or (ne $next $old) (and $auth.existingSecret (eq $next $new)) }}
{{- fail "The running pods use the old password. Keep it, and upgrade with auth.rotation=switch first." }}
{{- end }}
{{- else if ne $next $new }}
{{- fail "The running pods use the new password. To end the rotation, make it auth.password, or the key password of your secret." }}
{{- end }}
{{- end }}
{{- end }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "balas.name" .) }}
{{- if and (gt (dig "spec" "replicas" 0 $installed | int) (include "balas.nodeCount" . | int)) (not .Values.allowFewerPods) }}
{{- fail "This would remove pods that may have slots. Run 'balas cluster remove-node' for them, then set allowFewerPods=true." }}
{{- end }}
