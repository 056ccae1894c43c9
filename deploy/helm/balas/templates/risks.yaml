{{- /* Refuses the changes that can cause an outage or lose data, until they are confirmed. */}}
{{- $installed := include "balas.installed" . | fromJson }}
{{- /* Helm renders checks.yaml later, and no confirmation must be offered for this. */}}
{{- if and $installed (ne $installed.mode (.Values.mode | default "cluster")) }}
{{- fail (printf "mode cannot change, and this release is a %s. Install another release, and restore a backup into it." $installed.mode) }}
{{- end }}
{{- $old := get $installed "config" | include "balas.directives" | fromJson }}
{{- $new := include "balas.directives" (include "balas.config" .) | fromJson }}
{{- $isGroup := include "balas.isGroup" . }}
{{- $risks := list }}

{{- /* The directives on which the pods depend, each with a pattern of the values that work. This needs no installed release. */}}
{{- $needed := dict (ternary "tls-port" "port" (not (empty .Values.tls.enabled))) "6379" "http-port" "9121" }}
{{- range $announced, $port := dict "port" "port" "tls-port" "tls-port" "bus-port" "cluster-port" }}
{{- $usual := ternary 16379 6379 (eq $announced "bus-port") }}
{{- $_ := set $needed (print "cluster-announce-" $announced) (printf "0|%d" (get $new $port | int | default $usual)) }}
{{- end }}
{{- $needed = merge $needed (dict "cluster-announce-ip" "" "cluster-enabled" "yes" "daemonize" "no" "replicaof" "no one") }}
{{- $_ := set $needed "bind" `(.*[\s"'])?-?(\*|0\.0\.0\.0)([\s"'].*)?` }}
{{- if $isGroup }}
{{- $_ := set $needed "cluster-enabled" "no" }}
{{- $_ := set $needed "group-members" (include "balas.members" . | lower | regexQuoteMeta) }}
{{- $_ := set $needed "group-witness" "" }}
{{- $_ := set $needed "replica-announce-port" "0|6379" }}
{{- else }}
{{- $_ := set $needed "cluster-seeds" (printf `.*%s-nodes.*` (include "balas.name" .)) }}
{{- $_ := set $needed "group-members" "" }}
{{- end }}
{{- /* Other values of these can work, such as a file in the image. So only a change of a running release is a risk. */}}
{{- if $installed.config }}
{{- $mounted := list }}
{{- range .Values.extraVolumeMounts }}
{{- $mounted = append $mounted (print (toString .mountPath | clean | lower | regexQuoteMeta) "(/.*)?") }}
{{- end }}
{{- $_ := set $needed "include" (join "|" $mounted) }}
{{- $_ := set $needed "cluster-port" "0|16379" }}
{{- end }}
{{- range $name, $pattern := $needed }}
{{- $value := get $new $name }}
{{- $isInstalled := and (hasKey $old $name) (eq $value (get $old $name)) }}
{{- if and (hasKey $new $name) (not $isInstalled) (not (regexMatch (printf "^(%s)$" $pattern) $value)) }}
{{- $effect := ternary "The file is in none of extraVolumeMounts." "Clients, probes or other pods could not use the new pods." (eq $name "include") }}
{{- $risks = append $risks (printf "%s changes to '%s'. %s" $name $value $effect) }}
{{- end }}
{{- end }}

{{- /* Volumes outlast `helm uninstall`. */}}
{{- $claim := printf "data-%s-%s" (include "balas.name" .) (include "balas.nodeCount" .) }}
{{- if and (not $installed) (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim) }}
{{- $risks = append $risks (printf "The volume %s of an earlier installation would have no pod, and may have slots." $claim) }}
{{- end }}

{{- if $installed.config }}
{{- $risks = include "balas.unfinishedRisks" (list . $installed) | fromJsonArray | concat $risks }}
{{- $pod := $installed.statefulSet.spec.template.spec }}
{{- $container := first $pod.containers }}
{{- $oldReplicas := int $installed.replicasPerMaster }}
{{- $replicas := (include "balas.shape" . | fromJson).replicasPerMaster | int }}
{{- /* A replica that the last upgrade has added is not ready until it has the data. */}}
{{- $hasCopies := and (min $oldReplicas $replicas) $installed.isReady }}
{{- $addReplicas := "Add replicas first, in an upgrade of its own, and wait until all pods are ready." }}
{{- if $isGroup }}
{{- $addReplicas = "Wait until all pods are ready." }}
{{- end }}

{{- /* The directives that must not change, each with the effect of a change. */}}
{{- $fixed := dict "dir" "New pods would not find their data." "cluster-config-file" "New pods would forget their cluster." }}
{{- range list "tls-cluster" "tls-replication" }}
{{- $_ := set $fixed . "Old and new pods could not connect, so you must delete all pods at once." }}
{{- end }}
{{- range list "group-name" "group-members" }}
{{- $_ := set $fixed . "Old and new pods would not belong to the same group." }}
{{- end }}
{{- if and (eq (include "balas.endpointType" .) "ip") (eq (get $new "cluster-preferred-endpoint-type") "hostname") }}
{{- $_ := set $fixed "cluster-preferred-endpoint-type" "Pods would redirect clients to the host '?'. Use endpointType." }}
{{- end }}
{{- if lt (get $new "cluster-databases" | int) (get $old "cluster-databases" | int) }}
{{- $_ := set $fixed "cluster-databases" "The databases that go away must be empty, also in the AOF." }}
{{- end }}
{{- if min $oldReplicas $replicas }}
{{- if and (contains "failover" (get $old "shutdown-on-sigterm")) (not (contains "failover" (get $new "shutdown-on-sigterm"))) }}
{{- $_ := set $fixed "shutdown-on-sigterm" "Masters would stop without a handover." }}
{{- end }}
{{- end }}
{{- if not $hasCopies }}
{{- /* A pod with save points writes a dump when it stops. An AOF can be left over from an earlier configuration. */}}
{{- $sources := list "appendonly" "appenddirname" "appendfilename" }}
{{- if eq $new.appendonly "no" }}
{{- $sources = ternary (list "appendonly") (list "dbfilename") (or (empty $old.save) (contains "nosave" (get $old "shutdown-on-sigterm"))) }}
{{- end }}
{{- range $sources }}
{{- $_ := set $fixed . (print "New pods could load old data, or none. " $addReplicas) }}
{{- end }}
{{- end }}
{{- range $name, $effect := $fixed }}
{{- if ne (get $old $name) (get $new $name) }}
{{- $risks = append $risks (printf "%s changes from '%s' to '%s'. %s" $name (get $old $name) (get $new $name) $effect) }}
{{- end }}
{{- end }}

{{- $oldMinimum := include "balas.minReplicas" $old | int }}
{{- $newMinimum := include "balas.minReplicas" $new | int }}
{{- if and (gt $newMinimum $replicas) (le $oldMinimum $oldReplicas) }}
{{- $risks = append $risks "config requires more replicas than a master has, so no write could succeed." }}
{{- else if and (gt $newMinimum $oldMinimum) (not $installed.isReady) }}
{{- $risks = append $risks "Writes would need more replicas, but not all pods are ready." }}
{{- end }}

{{- $hostname := print "$(POD_NAME)." (include "balas.nodeDomain" .) }}
{{- if and (eq (get $new "cluster-preferred-endpoint-type") "hostname") (has "--cluster-announce-hostname" $container.args) (not (has $hostname $container.args)) }}
{{- $risks = append $risks "clusterDomain changes. Redirects would name hosts that DNS or the certificate may not know." }}
{{- end }}

{{- $mounts := list }}
{{- range list $container.volumeMounts .Values.extraVolumeMounts }}
{{- $mounts = append $mounts (regexFindAll (printf `"/data/%s/?"` (regexQuoteMeta $new.appenddirname)) (toJson .) -1 | len) }}
{{- end }}
{{- if and (ne (first $mounts) (last $mounts)) (not $hasCopies) }}
{{- $risks = append $risks (print "extraVolumeMounts moves the AOF to another volume. " $addReplicas) }}
{{- end }}

{{- range $volume := $pod.volumes }}
{{- if and (eq .name "tls") $.Values.tls.enabled }}
{{- range dig "secret" "items" list . }}
{{- if eq .path "ca.crt" }}
{{- $oldCa := lookup "v1" "Secret" $.Release.Namespace ($volume.secret.secretName) | dig "data" .key "" | b64dec | nospace }}
{{- $newCa := lookup "v1" "Secret" $.Release.Namespace ($.Values.tls.existingSecret) | dig "data" $.Values.tls.caKey "" | b64dec | nospace }}
{{- if not (or (contains $oldCa $newCa) (contains $newCa $oldCa)) }}
{{- $risks = append $risks "The CA changes, so old and new pods could not connect. First upgrade to a file with both CAs." }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Helm can reuse values, so a code holds only for these risks and this state of the release. */}}
{{- $code := print $risks (dig "statefulSet" "metadata" "generation" 0 $installed) | sha256sum | trunc 6 | print "risk-" }}
{{- if and $risks (ne (toString .Values.confirmUpgrade) $code) }}
{{- fail (printf "These values can cause an outage or lose data. %s To use them anyway, set confirmUpgrade=%s" (join " " $risks) $code) }}
{{- end }}
