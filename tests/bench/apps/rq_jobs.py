"""RQ: a producer enqueues jobs one at a time, and then the default, forking worker empties the queue."""

from redis import Redis
from rounds import PAYLOAD, URL, serve_rounds
from rq import Queue, Worker

QUEUE = Queue(connection=Redis.from_url(URL))


def run_round(count: int) -> None:
    finished = QUEUE.finished_job_registry.count
    jobs = [QUEUE.enqueue("builtins.dict", PAYLOAD, number=number) for number in range(count)]
    Worker([QUEUE], connection=QUEUE.connection).work(burst=True, logging_level="WARNING")
    assert QUEUE.finished_job_registry.count == finished + count
    assert jobs[-1].return_value() == {**PAYLOAD, "number": count - 1}


if __name__ == "__main__":
    serve_rounds(run_round)
