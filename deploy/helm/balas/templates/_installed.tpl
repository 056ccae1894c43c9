{{/*
What the chart knows about the installed release. Its source is the StatefulSet, which Kubernetes changes as a whole or not at
all. A failed upgrade may have changed any other object. With `helm template`, `lookup` returns nothing, and nothing is installed.
*/}}

{{/*
The installed release as JSON, or {}:

    statefulSet        the object
    record             its annotation balas/record
    configMap, config  the name of the ConfigMap of its pod template, and the redis.conf in that
    mode, masters, replicasPerMaster, allowFewerPods, rotation    the values that it was made from
    isRolling          whether a pod may have an earlier template
    isReady            whether all pods are ready
*/}}
{{- define "balas.installed" -}}
{{- $installed := dict }}
{{- with $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "balas.name" .) }}
{{- $_ := unset $set.metadata "managedFields" }}
{{- $record := dig "metadata" "annotations" "balas/record" "{}" $set | fromJson }}
{{- $installed = dict "statefulSet" $set "record" $record "rotation" "" "configMap" $set.metadata.name }}
{{- range $set.spec.template.spec.volumes }}
{{- if and (eq .name "config") .configMap }}
{{- $_ := set $installed "configMap" .configMap.name }}
{{- end }}
{{- end }}
{{- $files := lookup "v1" "ConfigMap" $.Release.Namespace $installed.configMap | dig "data" dict }}
{{- $_ := set $installed "config" (get $files "redis.conf") }}
{{- $container := first $set.spec.template.spec.containers }}
{{- range $container.env }}
{{- /* Helm 3 leaves the variable of a rotation that has timed out and was undone. */}}
{{- if and (eq .name "EXTRA_PASSWORD") (has "--requirepass-extra" $container.args) }}
{{- $_ := set $installed "rotation" (ternary "switch" "add" (eq (dig "valueFrom" "secretKeyRef" "key" "" .) "password")) }}
{{- end }}
{{- end }}
{{- $_ := set $installed "mode" (dig "mode" "cluster" $record) }}

{{- /* `kubectl scale` changes spec.replicas, but not the shards. */}}
{{- $_ := set $installed "masters" (dig "masters" $.Values.masters $record | int) }}
{{- $_ := set $installed "replicasPerMaster" (dig "replicasPerMaster" $.Values.replicasPerMaster $record) }}
{{- $_ := set $installed "allowFewerPods" (dig "allowFewerPods" false $record) }}

{{- $status := $set.status | default dict }}
{{- $isUnseen := lt (max $status.observedGeneration 1) (int64 $set.metadata.generation) }}
{{- $_ := set $installed "isRolling" (or $isUnseen (lt (int $status.updatedReplicas) (int $status.replicas))) }}
{{- $_ := set $installed "isReady" (ge (int $status.readyReplicas) (max $set.spec.replicas 1 | int)) }}
{{- end }}
{{- toJson $installed }}
{{- end }}

{{/* The annotation balas/record, as JSON. */}}
{{- define "balas.record" -}}
{{- $installed := include "balas.installed" . | fromJson }}
{{- $values := include "balas.checksums" .Values | fromJson }}
{{- $record := dict "revision" .Release.Revision "values" $values "allowFewerPods" (not (empty .Values.allowFewerPods)) }}
{{- $_ := merge $record (include "balas.shape" . | fromJson) (pick .Values "mode") }}
{{- /* The checksums that Helm's last successful revision has instead. They are left out if they are unknown. */}}
{{- $deployed := ternary $values (include "balas.deployedChecksums" (list . $installed) | fromJson) (empty $installed) }}
{{- if $deployed }}
{{- $replaced := dict }}
{{- range include "balas.differences" (list $values $deployed) | fromJsonArray }}
{{- $_ := set $replaced . (get $deployed .) }}
{{- end }}
{{- $_ := set $record "replaced" $replaced }}
{{- end }}
{{- if $installed }}
{{- $step := include "balas.installedStep" $installed }}
{{- $previous := ternary (get $installed.record "previousStep") (sha256sum $step | trunc 8) (eq $step (include "balas.step" .)) }}
{{- $_ := set $record "previousStep" $previous }}
{{- end }}
{{- toJson $record }}
{{- end }}

{{/* The checksum of each value by its path, as JSON. It has no passwords, and no confirmations, which hold for one upgrade. */}}
{{- define "balas.checksums" -}}
{{- $checksums := dict }}
{{- range $name, $value := omit . "global" "enabled" "confirmUpgrade" "allowFewerPods" }}
{{- include "balas.addChecksums" (list $checksums $name $value) }}
{{- end }}
{{- omit $checksums "auth.password" "auth.newPassword" | toJson }}
{{- end }}

{{- define "balas.addChecksums" -}}
{{- $checksums := index . 0 }}
{{- $path := index . 1 }}
{{- $value := index . 2 }}
{{- if kindIs "map" $value }}
{{- range $name, $inner := $value }}
{{- include "balas.addChecksums" (list $checksums (print $path "." $name) $inner) }}
{{- end }}
{{- else if or $value (kindIs "bool" $value) (eq (toJson $value) "0") }}
{{- $_ := set $checksums $path (toJson $value | sha256sum | trunc 8) }}
{{- end }}
{{- end }}

{{/* The keys in which two dictionaries of strings differ, as JSON. A missing key equals an empty string. */}}
{{- define "balas.differences" -}}
{{- $keys := list }}
{{- range $key := keys (first .) (last .) | uniq | sortAlpha }}
{{- if ne (get (first $) $key) (get (last $) $key) }}
{{- $keys = append $keys $key }}
{{- end }}
{{- end }}
{{- toJson $keys }}
{{- end }}

{{/* The status of a revision in Helm's history, or nothing. The arguments are the root and the number of the revision. */}}
{{- define "balas.revisionStatus" -}}
{{- $release := (first .).Release }}
{{- $name := printf "sh.helm.release.v1.%s.v%d" $release.Name (last . | int) }}
{{- lookup "v1" "Secret" $release.Namespace $name | dig "metadata" "labels" "status" "" }}
{{- end }}

{{/* Not empty if the last installation, upgrade or rollback has failed. */}}
{{- define "balas.hasFailed" -}}
{{- if eq (include "balas.revisionStatus" (list . (sub .Release.Revision 1))) "failed" }}true{{ end }}
{{- end }}

{{/*
The checksums of the values that Helm reuses, which are those of its last successful revision. They are {} if they are unknown,
as after a failed rollback. The arguments are the root and balas.installed.
*/}}
{{- define "balas.deployedChecksums" -}}
{{- $root := first . }}
{{- $record := (last .).record }}
{{- $checksums := $record.values | default dict | deepCopy }}
{{- /* Operators delete the revision of an interrupted upgrade from the history, to unblock the release. */}}
{{- $isDeleted := ge (int $record.revision) $root.Release.Revision }}
{{- if or $isDeleted (include "balas.hasFailed" $root) }}
{{- $status := include "balas.revisionStatus" (list $root $record.revision) }}
{{- if eq $status "deployed" }}
{{- else if and (hasKey $record "replaced") (ne $status "superseded") }}
{{- range $path, $checksum := $record.replaced }}
{{- $_ := set $checksums $path $checksum }}
{{- end }}
{{- else }}
{{- $checksums = dict }}
{{- end }}
{{- end }}
{{- toJson $checksums }}
{{- end }}

{{/*
A step is the set of settings that change in several upgrades. The pods of one step work with those of the next, but not with
those of the one after it. The argument has `values`, `config`, `hasNames` and `ca`. The result is JSON.
*/}}
{{- define "balas.stepOf" -}}
{{- $step := dict "auth.rotation" (.values.rotation | default "") "endpointType" (toString .hasNames) "tls" .ca }}
{{- range list "masters" "replicasPerMaster" }}
{{- $_ := set $step . (get $.values . | int | toString) }}
{{- end }}
{{- range $name, $value := include "balas.directives" .config | fromJson }}
{{- if regexMatch "^(cluster-(old-)?secret|cluster-auth|cluster-preferred-endpoint-type|include|replication-mode|min-sync-replicas|min-replicas-to-write)$" $name }}
{{- $_ := set $step $name $value }}
{{- end }}
{{- end }}
{{- toJson $step }}
{{- end }}

{{/* The step of the values. */}}
{{- define "balas.step" -}}
{{- $values := set (include "balas.shape" . | fromJson) "rotation" .Values.auth.rotation }}
{{- $ca := ternary "" (print .Values.tls.existingSecret "/" .Values.tls.caKey) (empty .Values.tls.enabled) }}
{{- $hasNames := eq (include "balas.endpointType" .) "hostname" }}
{{- include "balas.stepOf" (dict "values" $values "config" (include "balas.config" .) "hasNames" $hasNames "ca" $ca) }}
{{- end }}

{{/* The step of balas.installed. */}}
{{- define "balas.installedStep" -}}
{{- $pod := .statefulSet.spec.template.spec }}
{{- $ca := "" }}
{{- range $volume := $pod.volumes }}
{{- range dig "secret" "items" list $volume }}
{{- if and (eq $volume.name "tls") (eq .path "ca.crt") }}
{{- $ca = print $volume.secret.secretName "/" .key }}
{{- end }}
{{- end }}
{{- end }}
{{- $hasNames := has "--cluster-announce-hostname" (first $pod.containers).args }}
{{- include "balas.stepOf" (dict "values" . "config" .config "hasNames" $hasNames "ca" $ca) }}
{{- end }}
