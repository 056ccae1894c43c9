{{- $backup := .Values.backup | default dict }}
{{- if $backup.url }}
{{- $name := include "balas.name" . }}
{{- $pod := include "balas.jobPod" . | fromYaml }}
{{- with $backup.serviceAccountName }}
{{- $_ := set $pod.spec "serviceAccountName" . }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- /* The name of a CronJob has at most 52 characters. */}}
  name: {{ $name | trunc 45 | trimSuffix "-" }}-backup
  {{- include "balas.metadata" (dict "root" . "labels" (dict "app.kubernetes.io/component" "job")) | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  {{- /* Helm 3 would not remove the field after an upgrade that has timed out. */}}
  suspend: {{ not (empty $backup.suspend) }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: {{ int $backup.deadlineSeconds }}
      template:
        metadata: {{- toYaml $pod.metadata | nindent 10 }}
        spec:
          {{- toYaml $pod.spec | nindent 10 }}
          containers:
            - name: backup
              {{- include "balas.container" . | nindent 14 }}
              # A job that is made from this one can run another command, such as a restore, with the variable BALAS_COMMAND.
              # The tool needs the address of one pod. That of the service leads to another pod with each connection.
              # A pod for which the cluster is down, or a voter without a majority, may have missed a failover.
              args:
                - sh
                - -c
                - |
                  set -f
                  case ${BALAS_COMMAND-} in
                  '' | 'restore '* | 'diff '*) ;;
                  *) exec balas $BALAS_COMMAND ;;
                  esac
                  {{- if include "balas.isGroup" . }}
                  for node in $NODES; do
                    if timeout 20 balas cli -h "${node%:*}" -p "${node##*:}" sentinel masters | grep -A1 -x group-state | grep -qx ok; then
                      [ -z "${BALAS_COMMAND-}" ] || exec balas $BALAS_COMMAND "$node"
                      exec balas backup "$node" "$@"
                    fi
                  done
                  echo "No pod answers as a member of a group that has a majority." >&2
                  {{- else }}
                  for state in ok fail; do
                    for node in $NODES; do
                      case $(timeout 20 balas cli -h "${node%:*}" -p "${node##*:}" cluster info) in
                      *cluster_known_nodes:1[!0-9]*) ;;
                      *cluster_state:$state*cluster_size:[1-9]*)
                        [ -z "${BALAS_COMMAND-}" ] || exec balas $BALAS_COMMAND "$node"
                        exec balas backup "$node" "$@"
                        ;;
                      esac
                    done
                  done
                  echo "No pod answers as a member of the cluster." >&2
                  {{- end }}
                  exit 1
                - backup
                - {{ quote $backup.url }}
                - {{ $backup.series | default (print .Release.Namespace "/" $name) | print "--series=" | quote }}
                - --dated
                {{- with $backup.keep }}
                - --keep={{ int . }}
                {{- end }}
                {{- with $backup.keepFor }}
                - {{ print "--keep-for=" . | quote }}
                {{- end }}
                {{- range $backup.extraArgs }}
                - {{ quote . }}
                {{- end }}
              env:
                {{- include "balas.login" . | nindent 16 }}
                # For comparisons and compressed files. The root file system is read-only.
                - name: TMPDIR
                  value: /balas-tmp
                - name: NODES
                  value: >-
                    {{- range include "balas.nodeCount" . | int | until }}
                    {{ $name }}-{{ . }}.{{ $name }}-nodes:{{ if include "balas.isGroup" $ }}26379{{ else }}6379{{ end }}
                    {{- end }}
                {{- with $backup.extraEnv }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
              {{- with $backup.existingSecret }}
              envFrom:
                - secretRef: { name: {{ quote . }} }
              {{- end }}
              resources: {{- toYaml $backup.resources | nindent 16 }}
              {{- $mounts := $backup.extraVolumeMounts | default list }}
              {{- $volumes := $backup.extraVolumes | default list }}
              {{- $mounts = append $mounts (dict "name" "balas-tmp" "mountPath" "/balas-tmp") }}
              {{- $volumes = append $volumes (dict "name" "balas-tmp" "emptyDir" dict) }}
              {{- if .Values.tls.enabled }}
              {{- $mounts = concat (include "balas.tlsMount" . | fromYamlArray) $mounts }}
              {{- $volumes = concat (include "balas.tlsVolume" . | fromYamlArray) $volumes }}
              {{- end }}
              volumeMounts: {{- toYaml $mounts | nindent 16 }}
          volumes: {{- toYaml $volumes | nindent 12 }}
{{- end }}
