{{/* The redis.conf of all nodes. A change restarts the pods, so it must not depend on their number. */}}
{{- define "balas.config" -}}
appendonly yes
{{- if include "balas.isGroup" . }}
group-name {{ required "A group needs groupName." .Values.groupName }}
group-members {{ include "balas.members" . }}
group-timeout 5000
# A member that has lost its volume gets a new copy without delay.
repl-diskless-sync-delay 0
{{- else }}
cluster-enabled yes
cluster-node-timeout 5000
cluster-preferred-endpoint-type {{ include "balas.endpointType" . }}
{{- end }}
http-port 9121
# If the password is removed, the node refuses other pods, instead of letting all in.
protected-mode yes
{{- if not (include "balas.isGroup" .) }}
# Pods get new addresses when they start. With this name, the nodes find each other again.
cluster-seeds {{ include "balas.name" . }}-nodes
{{- end }}
{{- if eq (toString .Values.auth.enabled) "false" }}
# A user without a password accepts masterauth only together with its name.
masteruser default
{{- end }}
# A master lets its replica take over before it stops.
{{- /* This is the default of the server. risks.yaml needs the line to notice an override. */}}
shutdown-on-sigterm failover
{{- /* `auto` is the default of the server. */}}
{{- if eq (toString .Values.replicationMode) "sync" }}
replication-mode sync
min-sync-replicas {{ int .Values.minSyncReplicas }}
{{- else if eq (toString .Values.replicationMode) "async" }}
replication-mode async
{{- end }}
{{- if .Values.tls.enabled }}
port 0
tls-port 6379
tls-cert-file /etc/balas-tls/tls.crt
tls-key-file /etc/balas-tls/tls.key
tls-ca-cert-file /etc/balas-tls/ca.crt
tls-auth-clients {{ if .Values.tls.authClients }}yes{{ else }}no{{ end }}
tls-replication yes
{{- if not (include "balas.isGroup" .) }}
tls-cluster yes
{{- end }}
{{- end }}
{{- with .Values.config }}
{{ . }}
{{- end }}
{{- end }}

{{/* The files of the nodes' ConfigMap, as JSON. */}}
{{- define "balas.files" -}}
{{- $files := dict "redis.conf" (print (include "balas.config" . | trim) "\n") }}
{{- range list "common.sh" "ready.sh" "stop.sh" }}
{{- $_ := set $files . ($.Files.Get (print "scripts/" .)) }}
{{- end }}
{{- toJson $files }}
{{- end }}

{{/* Other files get another ConfigMap, so that they reach a pod only together with the pod template that names it. */}}
{{- define "balas.configMapName" -}}
{{- include "balas.name" . }}-conf-{{ include "balas.files" . | sha256sum | trunc 8 }}
{{- end }}

{{/* The last value of each directive in the text of a redis.conf, as JSON, with the defaults that the checks need. */}}
{{- define "balas.directives" -}}
{{- $names := dict "dir" "." "dbfilename" "dump.rdb" "appenddirname" "appendonlydir" "appendfilename" "appendonly.aof" "cluster-config-file" "nodes.conf" }}
{{- $found := merge (dict "port" "6379" "tls-cluster" "no" "tls-replication" "no" "cluster-databases" "1" "save" "3600 1") $names }}
{{- range regexFindAll `(?m)^[ \t]*\w.*` . -1 }}
{{- $words := regexSplit `\s+` (trim .) 2 }}
{{- $name := first $words | lower | replace "slave" "replica" }}
{{- $value := last $words | trimAll `"'` }}
{{- $path := regexReplaceAll `^/data(/|$)` $value "" | clean }}
{{- $_ := set $found $name (ternary $path (lower $value) (hasKey $names $name)) }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{/* The replicas that a master needs for a write. The argument is the result of balas.directives. */}}
{{- define "balas.minReplicas" -}}
{{- max (get . "min-replicas-to-write") (ternary (get . "min-sync-replicas") 0 (eq (get . "replication-mode") "sync")) -}}
{{- end }}
