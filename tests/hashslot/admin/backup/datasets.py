"""Fill servers, and read their data in a form that is the same for every kind of server."""

import redis

from tests.support.generators.value_shapes import SHAPES

CORE_TYPES = {"string", "hash", "list", "set", "zset", "stream"}
LIBRARY = "#!lua name=greetings\nredis.register_function('greet', function() return 'hello' end)"


def connect(server):
    """Return a client for the whole cluster of `server`, or for `server` alone."""
    is_cluster = server.info("cluster")["cluster_enabled"]
    return redis.RedisCluster(server.host, server.port, protocol=2) if is_cluster else server.connect(protocol=2)


def fill(server, *, has_field_ttls=False, has_modules=False):
    """Create keys of each type, of which half have a TTL."""
    with connect(server) as client:
        for number, (name, shape) in enumerate(SHAPES.items()):
            if (has_modules or shape.type_name in CORE_TYPES) and (has_field_ttls or "TTL" not in name):
                key = name.encode()
                owner = client.get_node_from_key(key).redis_connection if hasattr(client, "get_node_from_key") else client
                for request in shape.create(key):
                    owner.execute_command(*request)
                if number % 2:
                    client.expire(key, 9000)
        for number in range(100):
            client.set(b"\xff\r\n%d" % number, number)


def _read_stream(client, key):
    groups = [(group["name"], group["last-delivered-id"], group["consumers"]) for group in client.xinfo_groups(key)]
    pending = [client.xpending_range(key, name, "-", "+", 100) for name, _, _ in groups]
    deliveries = [(each["message_id"], each["consumer"], each["times_delivered"]) for part in pending for each in part]
    return client.xrange(key), groups, deliveries


def _read_hash(client, key):
    fields = client.hgetall(key)
    return fields, client.hpexpiretime(key, *sorted(fields)) if b"TTL" in key else None


_READERS = {
    b"string": lambda client, key: client.get(key),
    b"list": lambda client, key: client.lrange(key, 0, -1),
    b"set": lambda client, key: client.smembers(key),
    b"zset": lambda client, key: client.zrange(key, 0, -1, withscores=True),
    b"hash": _read_hash,
    b"stream": _read_stream,
}


def read_all(*servers, db=0):
    """Return the expiry time and value of each key of `servers`."""
    found = {}
    for server in servers:
        with server.connect(db=db, protocol=2) as client:
            for key in client.keys("*"):
                read = _READERS.get(
                    client.type(key), lambda client, key: client.execute_command("DEBUG", "DIGEST-VALUE", key)
                )
                found[key] = client.pexpiretime(key), read(client, key)
    return found
