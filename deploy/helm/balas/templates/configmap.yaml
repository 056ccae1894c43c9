{{- /* The arguments are the root, a name and the files. */}}
{{- define "balas.configMap" -}}
{{- $root := index . 0 }}
{{- $files := index . 2 }}
{{- $minReplicas := get $files "redis.conf" | include "balas.directives" | fromJson | include "balas.minReplicas" }}
{{- /* A group needs both other members, because they are the majority of its voters. */}}
{{- $neededPeers := ternary (min (add1 $minReplicas) $root.Values.replicasPerMaster) 2 (empty (include "balas.isGroup" $root)) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ index . 1 }}
  {{- /* Argo CD then deletes it after the rolling update that replaces it. */}}
  {{- $key := "argocd.argoproj.io/sync-options" }}
  {{- $options := list (get ($root.Values.commonAnnotations | default dict) $key) "PruneLast=true" | compact | join "," }}
  {{- include "balas.metadata" (dict "root" $root "annotations" (dict $key $options)) | nindent 2 }}
data:
  # For stop.sh: the other nodes of a shard that must be ready before one stops. With them, the shard accepts writes.
  # It is the only file that changes, because a new number of replicas must not restart the pods.
  needed-peers: {{ quote $neededPeers }}
  {{- omit $files "needed-peers" | toYaml | nindent 2 }}
{{- end }}

{{- $current := include "balas.configMapName" . }}
{{- include "balas.configMap" (list . $current (include "balas.files" . | fromJson)) }}

{{- /* Helm deletes what a revision lacks, so this keeps the ConfigMaps that pods may still need. A later upgrade deletes them. */}}
{{- with $installed := include "balas.installed" . | fromJson }}
{{- $pattern := printf "^%s(-conf-[0-9a-f]{8})?$" (include "balas.name" $ | regexQuoteMeta) }}
{{- range (lookup "v1" "ConfigMap" $.Release.Namespace "").items }}
{{- $name := .metadata.name }}
{{- $isOwn := and (regexMatch $pattern $name) (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name) }}
{{- if and $isOwn (ne $name $current) (or $installed.isRolling (eq $name $installed.configMap)) }}
{{- include "balas.configMap" (list $ $name .data) }}
{{- end }}
{{- end }}
{{- end }}
