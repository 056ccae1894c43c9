{{- /* Refuses the combinations of values that the schema cannot explain. */}}
{{- if include "balas.isGroup" . }}
{{- if or (ne (int .Values.masters) 3) (ne (int .Values.replicasPerMaster) 1) }}
{{- fail "A group has one master and two replicas. Remove masters and replicasPerMaster, or use mode=cluster." }}
{{- end }}
{{- if or (eq (toString .Values.replicationMode) "sync") .Values.minSyncReplicas }}
{{- fail "replicationMode=sync and minSyncReplicas need mode=cluster. In a group, use 'min-replicas-to-write 1' in config." }}
{{- end }}
{{- if .Values.endpointType }}
{{- fail "endpointType needs mode=cluster. The members of a group always announce host names." }}
{{- end }}
{{- end }}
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

{{- $installed := include "balas.installed" . | fromJson }}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (include "balas.secretName" .) }}
{{- $before := get $installed "rotation" }}
{{- $old := dig "data" "password" "" $secret | b64dec }}
{{- $new := dig "data" "new-password" "" $secret | b64dec }}
{{- $given := ternary $auth dict (empty $auth.existingSecret) }}
{{- $next := $given.password | default $old }}

{{- /* During each step of a rotation, the old and the new pods must accept each other. */}}
{{- if and $installed (or $before $auth.rotation) }}
{{- if and (not $before) (eq (toString $auth.rotation) "switch") }}
{{- fail "The running pods do not accept the new password. Upgrade with auth.rotation=add first." }}
{{- end }}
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

{{- if $installed }}
{{- $set := $installed.statefulSet }}
{{- $container := first $set.spec.template.spec.containers }}
{{- $oldMasters := int $installed.masters }}
{{- $oldReplicas := int $installed.replicasPerMaster }}
{{- $oldCount := mul $oldMasters (add1 $oldReplicas) | max $set.spec.replicas | int }}
{{- $count := include "balas.nodeCount" . | int }}
{{- $shape := include "balas.shape" . | fromJson }}
{{- $oldConfig := include "balas.directives" $installed.config | fromJson }}
{{- $newConfig := include "balas.config" . | include "balas.directives" | fromJson }}

{{- /* Kubernetes would refuse the StatefulSet, but only after Helm has changed the other objects. */}}
{{- with $installed.record.values }}
{{- range list . (include "balas.checksums" $.Values | fromJson) | include "balas.differences" | fromJsonArray }}
{{- if hasPrefix "storage." . }}
{{- fail (printf "%s cannot change after the installation. To enlarge the volumes, keep the value, and edit their claims." .) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* A secret that does not exist yet, or has been deleted, cannot be compared. */}}
{{- range $container.env }}
{{- if and (eq .name "REDISCLI_AUTH") (ne $before "switch") }}
{{- $used := lookup "v1" "Secret" $.Release.Namespace (dig "valueFrom" "secretKeyRef" "name" "" .) | dig "data" "password" "" | b64dec }}
{{- if and $used (ne $used $next) (or $next (not $auth.existingSecret)) }}
{{- fail "The running pods have another password, so new pods and jobs could not log in. Keep it, or change it with auth.rotation." }}
{{- end }}
{{- end }}
{{- end }}

{{- /* A change of TLS replaces all pods at once, so old and new pods never meet. */}}
{{- if eq (get $oldConfig "tls-cluster") (get $newConfig "tls-cluster") }}
{{- $hadNames := has "--cluster-announce-hostname" $container.args }}
{{- $hasNames := eq (include "balas.endpointType" .) "hostname" }}
{{- $preferred := get (ternary $oldConfig $newConfig $hadNames) "cluster-preferred-endpoint-type" }}
{{- if and (ne $hadNames $hasNames) (eq $preferred "hostname") }}
{{- fail "Pods would redirect clients to the host '?'. First upgrade with endpointType=hostname and 'cluster-preferred-endpoint-type ip' in config." }}
{{- end }}
{{- end }}

{{- if and (gt $oldCount $count) (not (include "balas.isGroup" .)) }}
{{- if lt (int $set.spec.replicas) $count }}
{{- fail (printf "This would remove stopped pods that may have slots. Scale the StatefulSet back to %d pods, and run 'balas cluster remove-node' for those that go." $oldCount) }}
{{- end }}
{{- if not .Values.allowFewerPods }}
{{- fail "This would remove pods that may have slots. Run 'balas cluster remove-node' for them, then set allowFewerPods=true." }}
{{- end }}
{{- /* Helm can reuse the value of an earlier upgrade, which confirms nothing. A pod that has left the cluster is not ready. */}}
{{- if and $installed.allowFewerPods (gt (dig "status" "readyReplicas" 0 $set | int) $count) }}
{{- fail "This would remove pods that are still in the cluster. Run 'balas cluster remove-node' for them, and wait until they are not ready." }}
{{- end }}
{{- end }}

{{- /* The job changes the shards while the pods are replaced, and a master that lacks replicas takes neither writes nor slots. */}}
{{- $oldMinimum := include "balas.minReplicas" $oldConfig | int }}
{{- $newMinimum := include "balas.minReplicas" $newConfig | int }}
{{- if and (gt (int $shape.masters) $oldMasters) (lt (int $shape.replicasPerMaster) $oldMinimum) }}
{{- fail "The running pods would refuse writes with so few replicas. Lower minSyncReplicas or min-replicas-to-write first, in an upgrade of its own." }}
{{- end }}
{{- if and (lt (int $shape.masters) $oldMasters) (gt $newMinimum (max $oldReplicas $oldMinimum)) }}
{{- fail "New pods would refuse writes until their shards have more replicas. Raise minSyncReplicas or min-replicas-to-write later, in an upgrade of its own." }}
{{- end }}
{{- end }}
