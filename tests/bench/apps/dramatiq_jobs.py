"""Dramatiq: a producer sends messages one at a time while a worker with the default eight threads processes them."""

import queue

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from rounds import PAYLOAD, URL, serve_rounds

BROKER = RedisBroker(url=URL)
ACKNOWLEDGED: queue.SimpleQueue[int] = queue.SimpleQueue()


class ReportAcks(dramatiq.Middleware):
    """Reports finished messages, so that the producer need not poll the server."""

    def after_ack(self, broker, message):
        ACKNOWLEDGED.put(message.args[0])


@dramatiq.actor(broker=BROKER)
def send(number: int, payload: dict) -> None:
    assert payload == PAYLOAD


def run_round(count: int) -> None:
    for number in range(count):
        send.send(number, PAYLOAD)
    assert sorted(ACKNOWLEDGED.get(timeout=60) for _ in range(count)) == list(range(count))


if __name__ == "__main__":
    BROKER.add_middleware(ReportAcks())
    dramatiq.Worker(BROKER).start()
    serve_rounds(run_round)
