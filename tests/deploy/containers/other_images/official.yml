# Written as for the official Redis image: a single server, and a cluster that a one-off container creates.
x-node: &node
  image: hashslot
  command: ["--cluster-enabled", "yes", "--appendonly", "yes"]
  healthcheck: {test: ["CMD", "redis-cli", "ping"], interval: 2s, retries: 60}

services:
  cache:
    image: hashslot
    command: redis-server /usr/local/etc/redis/redis.conf --requirepass s3cret
    environment: {REDIS_PASSWORD: forgotten}
    volumes: ["./data:/data", "./redis.conf:/usr/local/etc/redis/redis.conf:ro"]
    ports: ["127.0.0.1::6380"]

  node-1: *node
  node-2:
    <<: *node
    user: redis
    volumes: ["node-2:/data"]
  node-3:
    <<: *node
    command: sh -c 'echo "cluster-enabled yes" > /etc/redis.conf && exec redis-server /etc/redis.conf'

  create:
    image: hashslot
    command: redis-cli --cluster create node-1:6379 node-2:6379 node-3:6379 --cluster-yes
    depends_on:
      node-1: {condition: service_healthy}
      node-2: {condition: service_healthy}
      node-3: {condition: service_healthy}

volumes:
  node-2:
