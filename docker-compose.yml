# Six nodes (three primaries with one replica each) on 127.0.0.1:7000-7005:
#
#     docker compose up --wait            (or docker-compose up, 1.29)
#
# RedisCluster(host="127.0.0.1", port=7000) works on the host. A container on this file's network connects to node-0:7000,
# node-1:7001 and node-2:7002, with dynamic_startup_nodes=False so that it finds them again at new addresses.
# Nodes announce HASHSLOT_ADDRESS to clients that connect through a published port, and
# their own address to other containers (see deploy/README.md). To serve other machines too, set this host's external
# address, and a password, in the file .env: HASHSLOT_ADDRESS=192.0.2.7 and HASHSLOT_PASSWORD=...
# `docker compose exec node-0 hashslot cli` opens a prompt, with nothing installed on the host.
# Replication is synchronous, with `appendfsync always`. For a cache, HASHSLOT_SYNC=no turns that off (docs/durability.md).
# HASHSLOT_REDIS_VERSION=7.2 emulates that version of Redis, and HASHSLOT_VALKEY_VERSION=8.1 of Valkey (docs/compatibility.md).
# The data and the topology are stored in volumes; `docker compose down -v` deletes them. See also docs/containers.md.

x-build: &build
  context: .
  dockerfile: deploy/Dockerfile

x-environment: &environment
  # The nodes that form the cluster. Leave this list as it is when you add a shard (docs/containers.md).
  HASHSLOT_MEMBERS: node-0:7000 node-1:7001 node-2:7002 node-3:7003 node-4:7004 node-5:7005
  HASHSLOT_REPLICAS: "1"
  HASHSLOT_SYNC: ${HASHSLOT_SYNC:-}  # If it is empty, each node keeps the mode that its volume stores.
  HASHSLOT_TARGET: ${HASHSLOT_TARGET:-}
  HASHSLOT_REDIS_VERSION: ${HASHSLOT_REDIS_VERSION:-}
  HASHSLOT_VALKEY_VERSION: ${HASHSLOT_VALKEY_VERSION:-}
  HASHSLOT_ADDRESS: ${HASHSLOT_ADDRESS:-127.0.0.1}
  HASHSLOT_PASSWORD: ${HASHSLOT_PASSWORD:-}
  HASHSLOT_NO_PASSWORD: ${HASHSLOT_NO_PASSWORD:-}  # `yes` removes the password, or serves other machines without one.
  HASHSLOT_REUSE_PASSWORD: ${HASHSLOT_REUSE_PASSWORD:-}  # `yes` allows a password that has been replaced.
  HASHSLOT_AUTH: ${HASHSLOT_PASSWORD:-}  # For `hashslot cli` and `hashslot cluster` in the container.
  # Nodes also accept these two, while deploy/rotate_password replaces the password.
  HASHSLOT_NEW_PASSWORD: ${HASHSLOT_NEW_PASSWORD:-}
  HASHSLOT_OLD_PASSWORD: ${HASHSLOT_OLD_PASSWORD:-}

x-node: &node
  image: hashslot
  user: hashslot  # Its volume needs no preparation, so nothing has to run as root.
  pull_policy: never  # The image is in no registry. node-0 builds it.
  command: [
    "--cluster-node-timeout", "5000",
    "--shutdown-on-sigterm", "failover",
  ]
  restart: unless-stopped  # After a crash or a reboot. A shard waits for a node that alone has its latest writes.
  stop_grace_period: 60s  # For a primary's handover to its replica, and the final snapshot.

services:
  node-0:
    <<: *node
    build: *build  # Only here: all nodes use this image, and concurrent builds of one tag conflict.
    pull_policy: build  # Also replaces an image of an older checkout, which may not know these options.
    hostname: node-0
    environment: {<<: *environment, HASHSLOT_PORT: "7000"}
    ports: ["${HASHSLOT_ADDRESS:-127.0.0.1}:7000:7000"]
    volumes: ["node-0:/data"]

  node-1:
    <<: *node
    hostname: node-1
    environment: {<<: *environment, HASHSLOT_PORT: "7001"}
    ports: ["${HASHSLOT_ADDRESS:-127.0.0.1}:7001:7001"]
    volumes: ["node-1:/data"]

  node-2:
    <<: *node
    hostname: node-2
    environment: {<<: *environment, HASHSLOT_PORT: "7002"}
    ports: ["${HASHSLOT_ADDRESS:-127.0.0.1}:7002:7002"]
    volumes: ["node-2:/data"]

  node-3:
    <<: *node
    hostname: node-3
    environment: {<<: *environment, HASHSLOT_PORT: "7003"}
    ports: ["${HASHSLOT_ADDRESS:-127.0.0.1}:7003:7003"]
    volumes: ["node-3:/data"]

  node-4:
    <<: *node
    hostname: node-4
    environment: {<<: *environment, HASHSLOT_PORT: "7004"}
    ports: ["${HASHSLOT_ADDRESS:-127.0.0.1}:7004:7004"]
    volumes: ["node-4:/data"]

  node-5:
    <<: *node
    hostname: node-5
    environment: {<<: *environment, HASHSLOT_PORT: "7005"}
    ports: ["${HASHSLOT_ADDRESS:-127.0.0.1}:7005:7005"]
    volumes: ["node-5:/data"]

  # Reads the nodes' volumes to find and undo a mistake (docs/recovery.md). deploy/add_shard adds those of new nodes.
  # docker compose run --rm restore hashslot cluster history /nodes --since 15m

  restore:
    image: hashslot
    pull_policy: never
    profiles: [restore]
    user: hashslot
    environment:
      HASHSLOT_AUTH: ${HASHSLOT_PASSWORD:-}
    volumes:
      - node-0:/nodes/node-0:ro
      - node-1:/nodes/node-1:ro
      - node-2:/nodes/node-2:ro
      - node-3:/nodes/node-3:ro
      - node-4:/nodes/node-4:ro
      - node-5:/nodes/node-5:ro

  # docker compose --profile backup up --detach backup: a backup in ./backups every six hours, of which a week's are kept.

  backup:
    image: hashslot
    pull_policy: never
    profiles: [backup]
    # Runs as the owner of ./backups. If Docker has created that for root, it first goes to the owner of this file.
    entrypoint:
      - sh
      - -ec
      - |
        [ "$$(stat -c %u /backups)" != 0 ] || chown --reference=/docker-compose.yml /backups
        exec chroot --userspec="$$(stat -c %u:%g /backups)" / "$$@"
      - sh
    command: [hashslot, cluster, backup, "node-0:7000", /backups, --every, 6h, --keep, "28"]
    environment:
      HASHSLOT_AUTH: ${HASHSLOT_PASSWORD:-}
      SKIP_DROP_PRIVS: "yes"  # The owner may be root.
    volumes: ["./backups:/backups", "./docker-compose.yml:/docker-compose.yml:ro"]
    healthcheck: {disable: true}
    restart: unless-stopped

  # docker compose --profile tls up --wait tls: six more nodes in one container, on ports 7100-7105, using TLS for all
  # connections. `docker compose cp tls:/data/tls/ca.crt .` fetches the CA certificate for clients.

  tls:
    build: *build
    image: hashslot:tls  # A separate tag, so that it can be built with or without the other services.
    pull_policy: build
    profiles: [tls]
    user: hashslot
    hostname: tls
    command: ["--port", "7100", "--dir", "/data"]
    environment:
      HASHSLOT_TLS: "yes"
      HASHSLOT_PORT: "7100"
      HASHSLOT_SYNC: ${HASHSLOT_SYNC:-}
      HASHSLOT_TARGET: ${HASHSLOT_TARGET:-}
      HASHSLOT_REDIS_VERSION: ${HASHSLOT_REDIS_VERSION:-}
      HASHSLOT_VALKEY_VERSION: ${HASHSLOT_VALKEY_VERSION:-}
      HASHSLOT_ADDRESS: ${HASHSLOT_ADDRESS:-127.0.0.1}
      HASHSLOT_PASSWORD: ${HASHSLOT_PASSWORD:-}
      HASHSLOT_NO_PASSWORD: ${HASHSLOT_NO_PASSWORD:-}
      HASHSLOT_REUSE_PASSWORD: ${HASHSLOT_REUSE_PASSWORD:-}
      HASHSLOT_AUTH: ${HASHSLOT_PASSWORD:-}
    ports: ["${HASHSLOT_ADDRESS:-127.0.0.1}:7100-7105:7100-7105"]
    volumes: ["tls:/data"]
    restart: unless-stopped
    stop_grace_period: 90s  # `hashslot up` gives its nodes 60 seconds to shut down.

  # docker compose --profile metrics up --wait: a dashboard on http://127.0.0.1:3000, and alerts on port 9090

  redis-exporter:
    image: oliver006/redis_exporter:v1.90.0
    profiles: [metrics]
    command: [--is-cluster]
    environment:
      REDIS_ADDR: redis://node-0:7000  # Only to discover the nodes. Prometheus names the target node in each scrape.
      REDIS_PASSWORD: ${HASHSLOT_PASSWORD:-}
    restart: unless-stopped

  machine-exporter:
    image: prom/node-exporter:v1.9.1
    profiles: [metrics]
    command:
      - --collector.disable-defaults
      - --collector.meminfo
      - --collector.filesystem
      - --collector.textfile
      - --collector.textfile.directory=/backups
    volumes: ["node-0:/data:ro", "./backups:/backups:ro"]  # It reports the disks of its mounts.
    restart: unless-stopped

  prometheus:
    image: prom/prometheus:v3.1.0
    profiles: [metrics]
    ports: ["127.0.0.1:9090:9090"]
    restart: unless-stopped
    volumes:
      - prometheus:/prometheus
      - ./deploy/metrics/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/metrics/alerts.yml:/etc/prometheus/alerts.yml:ro

  grafana:
    image: grafana/grafana:11.4.0
    profiles: [metrics]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"  # No login: the port is published only on the loopback interface.
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/dashboards/hashslot.json
    ports: ["127.0.0.1:3000:3000"]
    restart: unless-stopped
    volumes:
      - ./deploy/metrics/datasources.yml:/etc/grafana/provisioning/datasources/hashslot.yml:ro
      - ./deploy/metrics/dashboards.yml:/etc/grafana/provisioning/dashboards/hashslot.yml:ro
      - ./deploy/metrics/dashboard.json:/etc/dashboards/hashslot.json:ro

volumes:
  prometheus:
  tls:
  node-0:
  node-1:
  node-2:
  node-3:
  node-4:
  node-5:
