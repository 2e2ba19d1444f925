"""Celery, with the server as broker and result backend: a producer sends tasks to a worker and collects their results."""

import subprocess
import sys

from celery import Celery
from rounds import PAYLOAD, URL, serve_rounds

app = Celery("celery_jobs", broker=URL, backend=URL)


@app.task(name="send")
def send(number: int, payload: dict) -> int:
    return number * 2


def run_round(count: int) -> None:
    results = [send.delay(number, PAYLOAD) for number in range(count)]
    assert [result.get(timeout=60) for result in results] == [number * 2 for number in range(count)]


if __name__ == "__main__":
    # The worker is in this program's process group, which the benchmark ends as a whole.
    subprocess.Popen(
        [sys.executable, "-m", "celery", "-A", "celery_jobs", "worker"], stdin=subprocess.DEVNULL, stdout=sys.stderr
    )
    serve_rounds(run_round)
