# docs/reference/chart.md describes the chart. values.schema.json refuses every value that is not listed here.

image:
  # Build the image with the Dockerfile, and push it to a registry that your cluster can reach.
  repository: balas
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Such as [{name: my-registry}].
  pullSecrets: []

# Raise them to add shards or replicas.
masters: 3
replicasPerMaster: 1
# Confirms that the pods which an upgrade removes have left the cluster.
allowFewerPods: false
# Confirms one installation or upgrade that can cause an outage or lose data. Its refusal has the code.
confirmUpgrade: ""

# With `sync`, a master replies when its in-sync replicas have the write, so a failover loses no acknowledged write.
replicationMode: async
# With `sync`, a master refuses writes while fewer of its replicas are in sync. It does so during each update of a pod,
# unless replicasPerMaster is greater.
minSyncReplicas: 0

auth:
  # Without a password and without a secret, the first installation creates a random password, and upgrades keep it.
  # Tools that only render the templates, such as Argo CD, need one of the two.
  password: ""
  # The name of a secret with the key `password`. During a rotation, it also needs the key `new-password`.
  existingSecret: ""
  # To change the password without an outage, upgrade with `add`, then with `switch`, and then with neither.
  # docs/tasks/kubernetes-updates.md has the recipe.
  rotation: ""
  # The password that a rotation introduces, unless it is in existingSecret.
  newPassword: ""

# Encrypts the connections of clients, replicas, the cluster bus and the HTTP port. The ports keep their numbers.
tls:
  enabled: false
  # The name of a secret with these three keys, as cert-manager writes it. The certificate must be valid for servers and clients.
  existingSecret: ""
  certKey: tls.crt
  keyKey: tls.key
  caKey: ca.crt
  # Whether clients need a certificate, besides the password.
  authClients: false

# What redirects name: `ip`, or `hostname` for POD.SERVICE.NAMESPACE.svc.DOMAIN. The default is `hostname` with TLS, because a
# certificate cannot list the addresses of pods. A change takes two upgrades, as docs/reference/chart.md describes.
endpointType: ""
clusterDomain: cluster.local

# Lines of redis.conf. They follow those of the chart, such as `appendonly yes` and `cluster-node-timeout 5000`, and override them.
# `requirepass` and `masterauth` have no effect here, because `auth` sets them.
config: ""

# On port 9121, each pod serves the dashboard, which needs the password, and /metrics, which needs it only with
# `http-metrics-login yes` in `config`.
metrics:
  # The annotations prometheus.io/scrape, port and scheme. They are left out if there is a ServiceMonitor.
  annotations: true
  # For the Prometheus Operator.
  serviceMonitor:
    enabled: false
    labels: {}
    # Further fields of the endpoint, such as interval and basicAuth. With TLS, scheme and tlsConfig have defaults.
    endpoint: {}

# A CronJob that runs `balas backup`, and from which you make the job of a restore. With networkPolicy, allow the store in its extraEgress.
backup:
  # s3://BUCKET/PREFIX. There are no backups if it is empty.
  url: ""
  # Tells these backups from others with the same URL. NAMESPACE/NAME if empty.
  series: ""
  schedule: "0 3 * * *"
  # Makes no regular backups, as during a restore. Jobs can still be made from the CronJob.
  suspend: false
  # A backup stays if it is one of the `keep` newest, or younger than `keepFor`, such as 30d. With 0 and "", all stay.
  keep: 7
  keepFor: ""
  # Its keys become variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.
  existingSecret: ""
  # An account with a role for the bucket, in place of the secret. That of the nodes if empty.
  serviceAccountName: ""
  # Further options, such as --instance-credentials, and further variables.
  extraArgs: []
  extraEnv: []
  # Files for the tool, such as the CA of the store. Name that in the variable AWS_CA_BUNDLE.
  extraVolumes: []
  extraVolumeMounts: []
  # A backup that takes longer is stopped, so that the next one can begin.
  deadlineSeconds: 43200
  resources:
    requests:
      cpu: 100m
      memory: 100Mi

# Lets the pods reach only each other and DNS, and lets only the listed peers reach them.
networkPolicy:
  enabled: false
  # Who may connect to port 6379, in the form of `from` in a NetworkPolicy. The default is every pod of the namespace.
  clients:
    - podSelector: {}
  # The same for port 9121.
  monitoring: []
  # Further rules for `egress`, for example for MIGRATE to another cluster.
  extraEgress: []

# These cannot change after the installation, because Kubernetes refuses that.
storage:
  size: 8Gi
  # The default class if empty.
  className: ""
  labels: {}
  annotations: {}

# With a memory limit, add `maxmemory 75%` to `config`.
resources:
  requests:
    cpu: 100m
    memory: 128Mi

# How long a pod that is to stop waits for the other nodes of its shard to be ready. 0 turns the wait off.
shardWaitSeconds: 540
# The time for the handover to a replica, and for saving the data. The grace period of a pod is the sum of both.
# Node autoscalers allow 600 seconds by default.
terminationGracePeriodSeconds: 60

# For all objects and pods.
commonLabels: {}
commonAnnotations: {}
# For the pods of the nodes.
podLabels: {}
podAnnotations: {}
# For the service of the clients.
service:
  labels: {}
  annotations: {}
# For the pods of the jobs. A sidecar that never ends must be turned off here.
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
# Unless it has a podAntiAffinity, the pods prefer different machines.
affinity: {}
# A constraint without a labelSelector selects the pods of the nodes.
topologySpreadConstraints: []
# Puts a master and its replicas in different zones. It needs Kubernetes 1.35, and adds the zone to the readable names of the nodes.
spreadOverZones: false

# For the pods of the nodes, for example with an ACL file. Leave the user `default` out of that file: it has the password of `auth`.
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
