"""django-redis: a cache with locks."""

import django
from checks import URL, ok
from django.conf import settings

settings.configure(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL, "KEY_PREFIX": "app"}})
django.setup()

from django.core.cache import cache  # noqa: E402

cache.set("user", {"name": "Ada"}, timeout=60)
ok("a value is cached", cache.get("user") == {"name": "Ada"} and 0 < cache.ttl("user") <= 60)
cache.set("visits", 1)
ok("a counter counts", cache.incr("visits", 4) == 5)
ok("many values at once", cache.set_many({"a": 1, "b": 2}) in (None, []) and cache.get_many(["a", "b"]) == {"a": 1, "b": 2})
with cache.lock("only one", timeout=10):
    taken = cache.lock("only one", timeout=10).acquire(blocking=False)
ok("a lock is held by one", not taken)
ok("and released", cache.lock("only one", timeout=10).acquire(blocking=False))
ok("keys go by pattern", cache.delete_pattern("*") >= 4 and cache.get("user") is None)
