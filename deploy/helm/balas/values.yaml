# See docs/reference/chart.md for details. values.schema.json rejects any value not listed here.

image:
  # Build the image with the Dockerfile, and push it to a registry that your cluster can reach.
  repository: balas
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # For example, [{name: my-registry}].
  pullSecrets: []

# `cluster` shards the keys. `group` runs one master and two replicas, and gives clients one plain address through HAProxy. It cannot
# change after installation.
mode: cluster

# Only for a group: the master name that Sentinel clients ask for. It cannot change after installation.
groupName: mymaster
# Only for a group: the HAProxy pods. They share nodeSelector, tolerations and the other scheduling values with the server pods.
proxy:
  image: docker.io/library/haproxy:2.6
  replicas: 2
  # Use "::" in an IPv6 cluster.
  bindAddress: 0.0.0.0
  podLabels: {}
  podAnnotations: {}
  resources:
    requests:
      cpu: 50m
      memory: 64Mi

# Only for a cluster. Increase these to add shards or replicas.
masters: 3
replicasPerMaster: 1
# Confirms that the pods removed by this upgrade have already left the cluster.
allowFewerPods: false
# Confirms one installation or upgrade that risks an outage or data loss. Use the code from the error message.
confirmUpgrade: ""

# With `auto`, a master replies once its nearby replicas have the write, so no single failure loses an acknowledged write. `async`
# does not wait. `sync`, which needs a cluster, also never elects a replica that may lack writes. See docs/concepts/durability.md.
replicationMode: auto
# With `sync`, a master rejects writes while fewer than this many replicas are in sync. Unless replicasPerMaster is greater, this
# happens during every pod update.
minSyncReplicas: 0

auth:
  # With false, the `default` user has no password, unless an ACL file or `config` gives it one.
  enabled: true
  # If neither password nor existingSecret is set, the first installation generates a random password, which upgrades keep. Tools
  # that only render templates, such as Argo CD, require one of the two.
  password: ""
  # The name of a secret with the key `password`. During a rotation, it also needs the key `new-password`.
  existingSecret: ""
  # To rotate the password without downtime, upgrade with `add`, then `switch`, then an empty value. See
  # docs/tasks/kubernetes.md.
  rotation: ""
  # The new password during a rotation, unless it is in existingSecret.
  newPassword: ""

# Encrypts client, replication, cluster bus and HTTP connections. Port numbers do not change.
tls:
  enabled: false
  # The name of a secret with the three keys below, as created by cert-manager. The certificate must be valid for both server and
  # client authentication.
  existingSecret: ""
  certKey: tls.crt
  keyKey: tls.key
  caKey: ca.crt
  # Requires a client certificate (mTLS) in addition to the password.
  authClients: false

# The address used in a cluster's redirects: `ip`, or `hostname` for POD.SERVICE.NAMESPACE.svc.DOMAIN. Defaults to `hostname` with
# TLS, because a certificate cannot list pod IPs. Changing it takes two upgrades; see docs/reference/chart.md.
endpointType: ""
clusterDomain: cluster.local

# Additional redis.conf lines. They override chart defaults such as `appendonly yes`, `cluster-node-timeout 5000` and
# `group-timeout 5000`. `requirepass` and `masterauth` have no effect here, because `auth` sets them.
config: ""

# Each pod serves the dashboard and /metrics on port 9121. The dashboard always requires the password; /metrics requires it for
# usernames and addresses, or for everything with `http-metrics-login yes` in `config`.
metrics:
  # Adds the prometheus.io/scrape, port and scheme annotations, unless the ServiceMonitor is enabled.
  annotations: true
  # For the Prometheus Operator.
  serviceMonitor:
    enabled: false
    labels: {}
    # Additional endpoint fields, such as interval and basicAuth. With TLS, scheme and tlsConfig have defaults.
    endpoint: {}

# A CronJob that runs `balas backup` and serves as the template for restore jobs. With networkPolicy, allow the object store in
# networkPolicy.extraEgress.
backup:
  # s3://BUCKET/PREFIX. Leave empty to disable backups.
  url: ""
  # Distinguishes these backups from others at the same URL. Defaults to NAMESPACE/NAME.
  series: ""
  schedule: "0 3 * * *"
  # Suspends scheduled backups, for example during a restore. You can still create jobs from the CronJob.
  suspend: false
  # Retains the newest `keep` backups and any younger than `keepFor`, such as 30d. With 0 and "", all are retained.
  keep: 7
  keepFor: ""
  # A secret whose keys become environment variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.
  existingSecret: ""
  # A service account with a role for the bucket, as an alternative to the secret. Defaults to the nodes' account.
  serviceAccountName: ""
  # Additional options, such as --instance-credentials, and environment variables.
  extraArgs: []
  extraEnv: []
  # Additional files, such as the object store's CA. Set AWS_CA_BUNDLE to its path.
  extraVolumes: []
  extraVolumeMounts: []
  # A backup that takes longer is aborted so that the next one can start.
  deadlineSeconds: 43200
  resources:
    requests:
      cpu: 100m
      memory: 100Mi

# Restricts egress to the other pods and DNS, and ingress to the listed peers.
networkPolicy:
  enabled: false
  # Peers allowed on port 6379, and on a group's port 26379, in NetworkPolicy `from` syntax. Defaults to every pod in the namespace.
  clients:
    - podSelector: {}
  # Peers allowed on port 9121.
  monitoring: []
  # Additional `egress` rules, for example for MIGRATE to another cluster.
  extraEgress: []

# Kubernetes does not allow changing these after installation.
storage:
  size: 8Gi
  # Leave empty to use the default storage class.
  className: ""
  labels: {}
  annotations: {}

# With a memory limit, add `maxmemory 75%` to `config`.
resources:
  requests:
    cpu: 100m
    memory: 128Mi

# How long a terminating pod waits for the other nodes in its shard or group to be ready. 0 disables the wait.
shardWaitSeconds: 540
# Time allowed for handing over to a replica and saving data. The pod's grace period is this plus shardWaitSeconds. Node autoscalers
# allow 600 seconds by default.
terminationGracePeriodSeconds: 60

# For all objects and pods.
commonLabels: {}
commonAnnotations: {}
# For the server pods.
podLabels: {}
podAnnotations: {}
# For the client-facing service.
service:
  labels: {}
  annotations: {}
# For the job pods. Disable any sidecars that never exit here.
job:
  podLabels: {}
  podAnnotations: {}
  resources:
    requests:
      cpu: 10m
      memory: 32Mi

priorityClassName: ""
serviceAccountName: ""
nodeSelector: {}
tolerations: []
# Unless you set podAntiAffinity, pods prefer separate machines.
affinity: {}
# A constraint without a labelSelector selects the server pods.
topologySpreadConstraints: []
# Places a master and its replicas in different zones. For a cluster, this requires Kubernetes 1.35, and adds the zone to
# human-readable node names.
spreadOverZones: false

# For the server pods, for example to mount an ACL file. Omit the `default` user from that file, because `auth` sets its password.
extraVolumes: []
extraVolumeMounts: []
extraEnv: []

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
