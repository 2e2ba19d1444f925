"""The jobs of `rq_app.py`, in a module that RQ's workers can import."""

from redis import Redis


def flaky(url: str, name: str) -> int:
    """Fail on the first call for `name`, then return the call count."""
    calls = Redis.from_url(url).incr(f"calls:{name}")
    if calls < 2:
        raise ValueError("not yet")
    return calls
