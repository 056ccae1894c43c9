# A group of three members with automatic failover. docs/tasks/containers.md describes it.
#
#     export REDIS_PASSWORD=…
#     docker compose up --wait
#     docker compose exec server-1 redis-cli -h master set greeting hello
#
# Plain clients connect to master:6379. Sentinel clients ask sentinel-1 to sentinel-3, on port 26379, for the master `mymaster`.

x-member: &member
  image: ${BALAS_IMAGE:-balas}
  user: redis
  read_only: true
  cap_drop: [ALL]
  command:
    - redis-server
    - /etc/balas/redis.conf
    - --requirepass
    - ${REDIS_PASSWORD:?choose a password}
  environment:
    REDISCLI_AUTH: ${REDIS_PASSWORD:?choose a password}
  restart: unless-stopped
  stop_grace_period: 1m
  healthcheck:
    test: ["CMD-SHELL", "wget -q -Y off -O - http://127.0.0.1:9121/readyz"]
    interval: 5s
    timeout: 3s
    retries: 3
    start_period: 30s

x-config: &config ./redis.conf:/etc/balas/redis.conf:ro,z

services:
  server-1:
    <<: *member
    hostname: server-1
    networks: { default: { aliases: [sentinel-1] } }
    volumes: [*config, "server-1:/data"]
  server-2:
    <<: *member
    hostname: server-2
    networks: { default: { aliases: [sentinel-2] } }
    volumes: [*config, "server-2:/data"]
  server-3:
    <<: *member
    hostname: server-3
    networks: { default: { aliases: [sentinel-3] } }
    volumes: [*config, "server-3:/data"]
  master:
    image: ${HAPROXY_IMAGE:-docker.io/library/haproxy:2.6}
    read_only: true
    cap_drop: [ALL]
    environment:
      LISTEN: ":6379"
      SERVER_1: server-1:6379
      SERVER_2: server-2:6379
      SERVER_3: server-3:6379
      USE_DNS: "yes"
      CHECK_TIMEOUT: 500ms
    volumes: ["../../../configs/sentinel/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro,z"]
    restart: unless-stopped
    # A server whose name appears later counts as a master until its first check.
    depends_on: [server-1, server-2, server-3]

volumes:
  server-1:
  server-2:
  server-3:
