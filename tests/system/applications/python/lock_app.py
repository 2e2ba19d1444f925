"""redis-py's Lock: mutual exclusion, extension, and release only by its owner."""

from checks import CLUSTERED, URL, ok
from redis import Redis, RedisCluster
from redis.exceptions import LockError, LockNotOwnedError

client = RedisCluster.from_url(URL.rpartition("/")[0]) if CLUSTERED else Redis.from_url(URL)
lock = client.lock("only one", timeout=10)
ok("the lock is acquired", lock.acquire(blocking=False))
ok("a second client cannot acquire it", not client.lock("only one", timeout=10).acquire(blocking=False))
ok("it is extended", lock.extend(10) and client.pttl("only one") > 10_000)
ok("reacquire resets the TTL", lock.reacquire() and client.pttl("only one") <= 10_000)
lock.release()
ok("it is released", not client.exists("only one"))
lock = client.lock("only one", timeout=10)
lock.acquire()
client.set("only one", "another's")
try:
    lock.release()
    released = True
except LockNotOwnedError:
    released = False
ok("a lock held by another client is not released", not released and client.get("only one") == b"another's")
client.delete("only one")
try:
    lock.release()
except LockError:
    ok("releasing a deleted lock fails")
