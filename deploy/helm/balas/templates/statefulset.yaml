{{- $selector := dict "matchLabels" (include "balas.nodeSelector" . | fromYaml) }}
{{- $isGroup := include "balas.isGroup" . }}
{{- $constraints := .Values.topologySpreadConstraints | default list }}
{{- /* A cluster's job places the roles instead. Kubernetes accepts only one such constraint. */}}
{{- if and $isGroup .Values.spreadOverZones (not (contains "topology.kubernetes.io/zone" (toJson $constraints))) }}
{{- $constraints = append $constraints (dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway") }}
{{- end }}
{{- $annotations := merge dict (.Values.podAnnotations | default dict) }}
{{- if and .Values.metrics.annotations (not .Values.metrics.serviceMonitor.enabled) }}
{{- $scheme := ternary "https" "http" (not (empty .Values.tls.enabled)) }}
{{- $annotations = merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9121" "prometheus.io/scheme" $scheme) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "balas.name" . }}
  {{- include "balas.metadata" (dict "root" . "annotations" (dict "balas/record" (include "balas.record" .))) | nindent 2 }}
spec:
  serviceName: {{ include "balas.name" . }}-nodes
  replicas: {{ include "balas.nodeCount" . }}
  # A replica is not ready without its master, which may have a higher number. So no pod waits for another to start.
  podManagementPolicy: Parallel
  # Gives clients the time to learn of one handover before the next.
  minReadySeconds: 10
  selector: {{- toYaml $selector | nindent 4 }}
  template:
    metadata:
      {{- include "balas.metadata" (dict "root" . "component" "node" "labels" .Values.podLabels "annotations" $annotations) | nindent 6 }}
    spec:
      {{- include "balas.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ add .Values.shardWaitSeconds .Values.terminationGracePeriodSeconds }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey (.Values.affinity | default dict) "podAntiAffinity") }}
        podAntiAffinity: {{- include "balas.nodeSelector" . | include "balas.separateMachines" | nindent 10 }}
        {{- end }}
      {{- with $constraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ set (deepCopy .) "labelSelector" (.labelSelector | default $selector) | toYaml | indent 10 | trim }}
        {{- end }}
      {{- end }}
      containers:
        - name: balas
          {{- include "balas.container" . | nindent 10 }}
          args:
            - redis-server
            - /etc/balas/redis.conf
            {{- /* `helm upgrade --reuse-values` leaves this value unset. */}}
            {{- if ne (toString .Values.auth.enabled) "false" }}
            - --requirepass
            - $(REDISCLI_AUTH)
            {{- end }}
            - --masterauth
            - $(REDISCLI_AUTH)
            {{- if .Values.auth.rotation }}
            - --requirepass-extra
            - $(EXTRA_PASSWORD)
            {{- end }}
            {{- if $isGroup }}
            # With this name, the member finds itself in the list before DNS knows its pod.
            - --replica-announce-ip
            - $(POD_NAME).{{ include "balas.nodeDomain" . }}
            {{- else }}
            # From this name, the job learns which pods share a zone or a machine.
            - --cluster-announce-human-nodename
            - $(POD_NAME)/{{ if .Values.spreadOverZones }}$(MACHINE_ZONE)/{{ end }}$(MACHINE_NAME)
            {{- end }}
            {{- if eq (include "balas.endpointType" .) "hostname" }}
            - --cluster-announce-hostname
            - $(POD_NAME).{{ include "balas.nodeDomain" . }}
            {{- end }}
          env:
            {{- include "balas.login" . | nindent 12 }}
            {{- with .Values.auth.rotation }}
            - name: EXTRA_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ include "balas.secretName" $ }}
                  key: {{ if eq . "switch" }}password{{ else }}new-password{{ end }}
            {{- end }}
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            {{- if $isGroup }}
            # For the readiness probe and the preStop hook.
            - { name: GROUP_MEMBERS, value: {{ include "balas.members" . | quote }} }
            {{- else }}
            - { name: MACHINE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            {{- if .Values.spreadOverZones }}
            # Kubernetes 1.35 and later copy this label from the machine. Without the label, the variable is empty.
            - name: MACHINE_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: redis, containerPort: 6379 }
            {{- if $isGroup }}
            - { name: sentinel, containerPort: 26379 }
            {{- else }}
            - { name: bus, containerPort: 16379 }
            {{- end }}
            - { name: http, containerPort: 9121 }
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
            terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
          readinessProbe:
            exec:
              command: [sh, /etc/balas/ready.sh]
            periodSeconds: 3
            # Longer than the timeouts in the script. If it were killed, its children would stay as zombies of the server.
            timeoutSeconds: 15
            failureThreshold: 2
          {{- with int .Values.shardWaitSeconds }}
          lifecycle:
            preStop:
              exec:
                command: [timeout, {{ quote . }}, sh, /etc/balas/stop.sh]
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /etc/balas, readOnly: true }
            {{- if .Values.tls.enabled }}
            {{- include "balas.tlsMount" . | nindent 12 }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "balas.configMapName" . }}
        {{- if .Values.tls.enabled }}
        {{- include "balas.tlsVolume" . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    # It cannot be changed, so it has no common labels or annotations.
    - metadata:
        name: data
        {{- with .Values.storage.labels }}
        labels: {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- with .Values.storage.annotations }}
        annotations: {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
