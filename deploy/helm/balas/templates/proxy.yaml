{{- if include "balas.isGroup" . }}
{{- $name := print (include "balas.name" .) "-proxy" }}
{{- $proxy := .Values.proxy }}
{{- $selector := include "balas.proxySelector" . }}
{{- $files := (.Files.Glob "files/*.cfg").AsConfig }}
{{- $annotations := merge (dict "balas/config-checksum" (sha256sum $files | trunc 8)) ($proxy.podAnnotations | default dict) }}
{{- $timeoutMs := get (include "balas.config" . | include "balas.directives" | fromJson) "group-timeout" | int }}
# HAProxy routes each client to the master. It passes TLS and logins through, so it gets no secret.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- include "balas.metadata" (dict "root" .) | nindent 2 }}
spec:
  replicas: {{ int $proxy.replicas }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      {{- include "balas.metadata" (dict "root" . "component" "proxy" "labels" $proxy.podLabels "annotations" $annotations) | nindent 6 }}
    spec:
      {{- include "balas.pod" . | nindent 6 }}
      affinity:
        {{- with dig "nodeAffinity" nil (.Values.affinity | default dict) }}
        nodeAffinity: {{- toYaml . | nindent 10 }}
        {{- end }}
        podAntiAffinity: {{- include "balas.separateMachines" $selector | nindent 10 }}
      {{- if .Values.spreadOverZones }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- $selector | nindent 14 }}
      {{- end }}
      containers:
        - name: haproxy
          image: {{ quote $proxy.image }}
          {{- include "balas.restricted" . | nindent 10 }}
          command: [haproxy]
          args: [-W, -db, -f, /etc/balas-proxy/haproxy.cfg, -f, /etc/balas-proxy/probe.cfg]
          env:
            - { name: LISTEN, value: "{{ $proxy.bindAddress }}:6379" }
            - { name: PROBE_LISTEN, value: "{{ $proxy.bindAddress }}:8080" }
            {{- range $index, $member := include "balas.members" . | splitList " " }}
            - { name: SERVER_{{ add1 $index }}, value: {{ quote $member }} }
            {{- end }}
            - { name: USE_DNS, value: "yes" }
            # Clients leave a frozen master after ten failed checks, which is when the group replaces it.
            - { name: CHECK_TIMEOUT, value: {{ max 1 (div $timeoutMs 10) }}ms }
          ports:
            - { name: redis, containerPort: 6379 }
            - { name: probe, containerPort: 8080 }
          readinessProbe:
            httpGet: { path: /readyz, port: probe }
            periodSeconds: 2
            timeoutSeconds: 5
          lifecycle:
            preStop:
              # New clients arrive until all machines have removed this pod from the service.
              exec:
                command: [sleep, "5"]
          resources: {{- toYaml $proxy.resources | nindent 12 }}
          volumeMounts:
            - { name: config, mountPath: /etc/balas-proxy, readOnly: true }
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "balas.metadata" (dict "root" .) | nindent 2 }}
data: {{- $files | nindent 2 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "balas.metadata" (dict "root" .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
{{- end }}
