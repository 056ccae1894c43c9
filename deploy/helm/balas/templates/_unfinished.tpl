{{/* The risks of an upgrade that follows a failed or unfinished one, as a JSON list. The arguments are the root and balas.installed. */}}
{{- define "balas.unfinishedRisks" -}}
{{- $root := first . }}
{{- $installed := last . }}
{{- $record := $installed.record }}
{{- $set := $installed.statefulSet }}
{{- $risks := list }}

{{- /* Kubernetes completes an upgrade that has timed out, but Helm reuses the values from before it. */}}
{{- $reverted := list }}
{{- $revision := $record.revision | default (sub $root.Release.Revision 1) | int }}
{{- if $record }}
{{- $values := include "balas.checksums" $root.Values | fromJson }}
{{- $deployed := include "balas.deployedChecksums" . | fromJson }}
{{- range include "balas.differences" (list $values $record.values) | fromJsonArray }}
{{- if or (not $deployed) (eq (get $values .) (get $deployed .)) }}
{{- $reverted = append $reverted . }}
{{- end }}
{{- end }}
{{- /* An update that is stuck at its first pod can be undone as a whole. */}}
{{- $isStuck := and $installed.isRolling (le (dig "status" "updatedReplicas" 0 $set | int) 1) }}
{{- /* But Helm 3 would keep a limit that the update has added, and remove its maxmemory. */}}
{{- range $reverted }}
{{- if and (hasPrefix "resources." .) (not (hasKey $values .)) (hasPrefix "v3." $root.Capabilities.HelmVersion.Version) }}
{{- $isStuck = false }}
{{- end }}
{{- end }}
{{- if and $isStuck (eq (include "balas.differences" (list $values $deployed)) "[]") }}
{{- $reverted = list }}
{{- end }}
{{- end }}
{{- with $reverted }}
{{- $cause := printf "Helm's last operation has failed, but the pods may have the values of revision %d, which Helm does not reuse." $revision }}
{{- $command := printf "helm get values %s -n %s --revision %d -o yaml" $root.Release.Name $root.Release.Namespace $revision }}
{{- $risks = append $risks (printf "%s This upgrade would undo its %s. To keep them, upgrade with the output of '%s' first. To undo them, use 'helm rollback'." $cause (join ", " .) $command) }}
{{- end }}

{{- /* The other checks compare with the installed template, which not all pods have during a rolling update. */}}
{{- $step := include "balas.step" $root }}
{{- $changes := list (fromJson $step) (include "balas.installedStep" $installed | fromJson) | include "balas.differences" | fromJsonArray }}
{{- if and $installed.isRolling $changes (ne (sha256sum $step | trunc 8) (get $record "previousStep")) }}
{{- $command := printf "kubectl rollout status statefulset/%s -n %s" $set.metadata.name $root.Release.Namespace }}
{{- $risks = append $risks (printf "The last rolling update is unfinished, so old pods may not work with a change of %s. Wait with '%s'." (join ", " $changes) $command) }}
{{- end }}
{{- toJson $risks }}
{{- end }}
