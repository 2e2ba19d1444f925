# Written as for bitnami/redis-cluster.
x-environment: &environment
  REDIS_NODES: redis-0 redis-1 redis-2
  REDIS_PASSWORD_FILE: /run/secrets/password

services:
  redis-0:
    image: hashslot
    environment: *environment
    secrets: [password]
    volumes: ["redis-0:/bitnami/redis/data"]

  redis-1:
    image: hashslot
    environment: *environment
    secrets: [password]
    volumes: ["./data:/bitnami"]

  redis-2:
    image: hashslot
    environment: {<<: *environment, REDIS_CLUSTER_CREATOR: "yes", REDIS_CLUSTER_REPLICAS: 0, REDISCLI_AUTH: s3cret}
    secrets: [password]
    volumes: ["redis-2:/bitnami/redis/data"]
    depends_on: [redis-0, redis-1]

secrets:
  password: {file: ./password}

volumes:
  redis-0:
  redis-2:
