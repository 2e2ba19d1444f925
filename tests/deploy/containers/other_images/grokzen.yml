# Written as for grokzen/redis-cluster.
services:
  cluster:
    image: hashslot
    environment:
      IP: 0.0.0.0
      INITIAL_PORT: 7200
      MASTERS: 2
      SLAVES_PER_MASTER: 0
      STANDALONE: 1
      SENTINEL: "true"
    ports: ["127.0.0.1:7200-7202:7200-7202"]
