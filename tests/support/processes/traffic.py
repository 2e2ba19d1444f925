"""A strict cluster client that sends a load: it follows redirects, and counts anything else as an error."""

from __future__ import annotations

import threading
import time
from collections import Counter, defaultdict
from itertools import accumulate

from hashslot.admin.connection import AdminConnection, AdminError, parse_host_port
from hashslot.client.options import ConnectOptions
from hashslot.cluster.admin.observed import parse_nodes_reply
from tests.support.generators.skewed_loads import find_key_for_each_slot

TICK_S = 0.05
MAX_REDIRECTS = 50


def query_owners(address):
    """Return the address of each slot's owner, according to the node at `address`."""
    connection = AdminConnection(parse_host_port(address), ConnectOptions())
    try:
        view = parse_nodes_reply(connection.execute("CLUSTER", "NODES").decode())
    finally:
        connection.close()
    addresses = {node.id: f"127.0.0.1:{node.port}" for node in view.nodes.values()}
    return [addresses.get(owner, address) for owner in view.slot_owners()]


class Traffic:
    """Sends `rate` INCRs per second to the slots of `load` while in a `with` block. A wrong count is an error too."""

    def __init__(self, address, load, rate, random, keys=None):
        self.errors = []
        self.requests = 0
        self._rate, self._random = rate, random
        self._keys = keys or find_key_for_each_slot()
        self._owners = query_owners(address)
        self._counts = Counter()
        self._connections = {}
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.set_load(load)

    def set_load(self, load):
        self._load = list(load), list(accumulate(load.values()))

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stop.set()
        self._thread.join()
        for connection in self._connections.values():
            connection.close()

    def _run(self):
        due = time.monotonic()
        while not self._stop.wait(max(0, due - time.monotonic())):
            due = max(due + TICK_S, time.monotonic() - 1)
            slots, sums = self._load
            chosen = self._random.choices(slots, cum_weights=sums, k=round(self._rate * TICK_S))
            self.requests += len(chosen)
            pending, replies = [(self._owners[slot], slot, False) for slot in chosen], defaultdict(list)
            for attempt in range(MAX_REDIRECTS):
                if not (pending := self._send(pending, replies)):
                    break
                time.sleep(0.002 * attempt)  # The nodes may need a moment to agree on the new owner.
            self.errors += [f"slot {slot}: too many redirects" for _, slot, _ in pending]
            for slot, values in replies.items():
                if sorted(values) != list(range(self._counts[slot] + 1, self._counts[slot] + len(values) + 1)):
                    self.errors.append(f"slot {slot}: INCR returned {values} after {self._counts[slot]}")
                self._counts[slot] = max(values)

    def _send(self, pending, replies):
        """Send the `pending` (address, slot, asking) requests, add to `replies`, and return those that were redirected."""
        batches, redirected = defaultdict(list), []
        for address, slot, asking in pending:
            batches[address] += [(None, ("ASKING",))] * asking + [(slot, ("INCR", self._keys[slot]))]
        for address, batch in batches.items():
            if address not in self._connections:
                self._connections[address] = AdminConnection(parse_host_port(address), ConnectOptions())
            try:
                answers = self._connections[address].execute_many(request for _, request in batch)
            except AdminError as error:
                self.errors.append(str(error))
                continue
            for (slot, _), answer in zip(batch, answers, strict=True):
                if isinstance(answer, int):
                    replies[slot].append(answer)
                elif isinstance(answer, AdminError):
                    kind, *_, target = answer.text.split()
                    if kind == "MOVED":
                        self._owners[slot] = target
                    if kind in ("MOVED", "ASK"):
                        redirected.append((target, slot, kind == "ASK"))
                    else:
                        self.errors.append(str(answer))
        return redirected
