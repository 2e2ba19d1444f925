"""Read a cluster's replies as text, to compare them with those that a released version gave."""

import shlex

import redis

_QUERIES_BY_TYPE = {
    "string": ["GET KEY"],
    "list": ["LRANGE KEY 0 -1"],
    "set": ["SORT_RO KEY ALPHA"],
    "zset": ["ZRANGE KEY 0 -1 WITHSCORES"],
    "stream": ["XRANGE KEY - +", "XINFO GROUPS KEY", "XPENDING KEY readers"],
    "array": ["ARSCAN KEY 0 1000000"],
    "vectorset": ["VCARD KEY", "VEMB KEY member", "VGETATTR KEY member"],
    "ReJSON-RL": ["JSON.GET KEY"],
    "TSDB-TYPE": ["TS.RANGE KEY - +"],
    "trietype0": ["FT.SUGLEN KEY", "FT.SUGGET KEY har WITHSCORES WITHPAYLOADS"],
    "MBbloom--": ["BF.MEXISTS KEY member other", "BF.INFO KEY CAPACITY", "BF.CARD KEY"],
    "MBbloomCF": ["CF.MEXISTS KEY member other", "CF.COUNT KEY member"],
    "CMSk-TYPE": ["CMS.QUERY KEY member other", "CMS.INFO KEY"],
    "TopK-TYPE": ["TOPK.LIST KEY WITHCOUNT", "TOPK.INFO KEY"],
    "TDIS-TYPE": ["TDIGEST.BYRANK KEY 0 1 2 3 4"],
}
_CLUSTER_QUERIES = ["FT.SEARCH books * SORTBY year", "TS.QUERYINDEX room=attic", "FUNCTION LIST WITHCODE"]


def connect(port, host="127.0.0.1"):
    """Return a client for one node that leaves the replies as they are."""
    client = redis.Redis(host, port, protocol=2, socket_timeout=5, retry=None)
    client.response_callbacks.clear()
    return client


def _read_key(client, key):
    """Return the type, the expiry time and the value of `key`."""
    kind = client.type(key).decode()
    if kind == "hash":
        fields = sorted(client.hkeys(key))
        value = list(zip(fields, client.hmget(key, fields), client.hpexpiretime(key, *fields), strict=True))
    else:
        requests = [[key if arg == "KEY" else arg for arg in query.split()] for query in _QUERIES_BY_TYPE[kind]]
        value = [client.execute_command(*request) for request in requests]
    return kind, client.pexpiretime(key), value


def read_contents(clients):
    """Return the keys and definitions of the nodes of `clients`, which are one node of each shard."""
    contents = {}
    for client in clients:
        client.execute_command("READONLY")
        for key in client.keys("*"):
            assert repr(key) not in contents, f"two shards have {key}"
            contents[repr(key)] = repr(_read_key(client, key))
        for query in _CLUSTER_QUERIES:
            reply = repr(client.execute_command(*query.split()))
            assert contents.setdefault(query, reply) == reply
    return contents


def send_all(client, requests):
    """Return each of `requests` with its reply or error."""
    replies = []
    for request in requests:
        try:
            reply = repr(client.execute_command(*shlex.split(request)))
        except redis.ResponseError as error:
            reply = f"error: {error}"
        replies.append([request, reply])
    return replies
