"""Flask-Limiter: rate limits with fixed, moving and sliding windows."""

from checks import CLUSTERED, URL, ok
from flask import Flask
from flask_limiter import Limiter
from flask_limiter.util import get_remote_address


def answers(strategy: str) -> list[int]:
    """Return the HTTP statuses of five requests under a limit of three per minute."""
    app = Flask(__name__)
    storage = URL.replace("redis://", "redis+cluster://").rpartition("/")[0] if CLUSTERED else URL
    limiter = Limiter(get_remote_address, app=app, storage_uri=storage, strategy=strategy, key_prefix=strategy)

    @app.get("/")
    @limiter.limit("3/minute")
    def index() -> str:
        return "hello"

    client = app.test_client()
    statuses = [client.get("/").status_code for _ in range(5)]
    limiter.reset()
    return statuses


for strategy in ("fixed-window", "moving-window", "sliding-window-counter"):
    ok(f"a limit is reached: {strategy}", answers(strategy) == [200, 200, 200, 429, 429])
