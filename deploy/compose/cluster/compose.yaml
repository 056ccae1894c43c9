# A cluster of three masters and three replicas, which forms itself. docs/tasks/containers.md describes it.
#
#     export REDIS_PASSWORD=…
#     docker compose up --wait
#     docker compose exec node-1 redis-cli -c set greeting hello

x-balas: &balas
  image: ${BALAS_IMAGE:-balas}
  user: redis
  read_only: true
  cap_drop: [ALL]
  environment: &environment
    REDISCLI_AUTH: ${REDIS_PASSWORD:?choose a password}

x-node: &node
  <<: *balas
  command:
    - redis-server
    - --requirepass
    - ${REDIS_PASSWORD:?choose a password}
    - --masterauth
    - ${REDIS_PASSWORD:?choose a password}
    - --appendonly
    - "yes"
    - --cluster-enabled
    - "yes"
    - --cluster-node-timeout
    - "5000"
    # With `auto`, no single failure loses an acknowledged write.
    - --replication-mode
    - ${BALAS_REPLICATION_MODE:-auto}
    - --min-sync-replicas
    - ${BALAS_MIN_SYNC_REPLICAS:-0}
    # Containers get new addresses when they start. With these names, the nodes find each other again.
    - --cluster-seeds
    - node-1 node-2 node-3 node-4 node-5 node-6
    # Metrics and health probes.
    - --http-port
    - "9121"
  # A node is healthy when the cluster is up, so `init` must not wait for that.
  healthcheck:
    test: ["CMD-SHELL", "wget -q -Y off -O - http://127.0.0.1:9121/readyz"]
    interval: 5s
    timeout: 3s
    retries: 3
    start_period: 30s
  restart: unless-stopped
  stop_grace_period: 1m

services:
  node-1:
    <<: *node
    volumes: ["node-1:/data"]
  node-2:
    <<: *node
    volumes: ["node-2:/data"]
  node-3:
    <<: *node
    volumes: ["node-3:/data"]
  node-4:
    <<: *node
    volumes: ["node-4:/data"]
  node-5:
    <<: *node
    volumes: ["node-5:/data"]
  node-6:
    <<: *node
    volumes: ["node-6:/data"]

  # Creates the cluster unless it exists, and ends when all slots are served. An application can wait for that:
  # `depends_on: {init: {condition: service_completed_successfully}}`.
  init:
    <<: *balas
    command: balas-form-cluster 1 node-1:6379 node-2:6379 node-3:6379 node-4:6379 node-5:6379 node-6:6379
    environment:
      <<: *environment
      BALAS_FORM_TIMEOUT: ${BALAS_FORM_TIMEOUT:-240}

  # Does nothing. `up --wait` takes the end of `init` for a failure, unless a running service depends on it.
  formed:
    <<: *balas
    command: [sh, -c, "trap exit TERM; sleep infinity & wait"]
    depends_on:
      init:
        condition: service_completed_successfully

volumes:
  node-1:
  node-2:
  node-3:
  node-4:
  node-5:
  node-6:
