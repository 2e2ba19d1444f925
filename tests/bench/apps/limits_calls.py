"""limits: one call at a time, for one of 200 users, with each of the three strategies in turn."""

from limits import parse, storage, strategies
from rounds import CLUSTERED, URL, serve_rounds

USERS = 200
STORAGE = storage.storage_from_string(URL.replace("redis://", "redis+cluster://") if CLUSTERED else URL)
LIMITERS = [(name, strategy(STORAGE)) for name, strategy in strategies.STRATEGIES.items()]
LIMIT = parse("1000/minute")


def run_round(count: int) -> None:
    for number in range(count):
        name, limiter = LIMITERS[number % len(LIMITERS)]
        assert limiter.hit(LIMIT, name, f"user:{number % USERS}")


if __name__ == "__main__":
    for name, limiter in LIMITERS:
        assert [limiter.hit(parse("2/day"), name) for _ in range(3)] == [True, True, False]
    serve_rounds(run_round)
