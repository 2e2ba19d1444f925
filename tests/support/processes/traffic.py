"""A strict cluster client that sends a load: it follows redirects, and counts anything else as an error."""

import threading
import time
from collections import defaultdict
from itertools import accumulate, count

from hashslot.admin.remote.connection import AdminConnection, parse_host_port
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Redirection, parse_redirection
from hashslot.health.observed import parse_nodes_reply
from hashslot.verify.checker import check_history, find_unverified_keys
from hashslot.verify.history import NIL, Action
from hashslot.verify.workload import parse_value
from tests.support.closing import ClosedOnExit
from tests.support.faults.recording import RecordingConnection
from tests.support.generators.skewed_loads import find_key_for_each_slot

TICK_S = 0.05
MAX_REDIRECTS = 50
TIMEOUT_S = ConnectOptions().timeout_s


def query_owners(address):
    """Return the address of each slot's owner, according to the node at `address`."""
    connection = AdminConnection(parse_host_port(address), ConnectOptions())
    try:
        view = parse_nodes_reply(connection.execute("CLUSTER", "NODES").decode())
    finally:
        connection.close()
    addresses = {node.id: f"127.0.0.1:{node.port}" for node in view.nodes.values()}
    return [addresses.get(owner, address) for owner in view.slot_owners()]


class Traffic(ClosedOnExit):
    """Sends `rate` RPUSHes per second to the slots of `load` while in a `with` block.

    `close` reads the lists, and adds wrong replies and what the checker of `hashslot verify` finds to `errors`.
    """

    def __init__(self, address, load, rate, random, keys=None):
        self.errors = []
        self.requests = 0
        self._rate, self._random = rate, random
        self._keys = keys or find_key_for_each_slot()
        self._owners = [(owner.name, owner.port) for owner in map(parse_host_port, query_owners(address))]
        self._history = []
        self._lengths = defaultdict(list)
        self._connections = {}
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.set_load(load)

    def set_load(self, load):
        self._load = list(load), list(accumulate(load.values()))

    def __enter__(self):
        self._thread.start()
        return self

    def close(self):
        if self._stop.is_set():
            return
        if not self._thread.is_alive():
            self.errors.append("the client has crashed")
        self._stop.set()
        self._thread.join()
        self._perform(Action.READ_LIST, [(slot, NIL) for slot in self._lengths])
        for connection in self._connections.values():
            connection.close()
        self.errors += [f"{found.evidence[0].key}: {found.summary}" for found in check_history(self._history)]
        self.errors += [f"{key}: unreadable" for key in find_unverified_keys(self._history)]
        for slot, lengths in self._lengths.items():
            if sorted(lengths) != list(range(1, len(lengths) + 1)):
                self.errors.append(f"slot {slot}: RPUSH repeated or skipped a length")

    def _run(self):
        due, values = time.monotonic(), count(1)
        while not self._stop.wait(max(0, due - time.monotonic())):
            due = max(due + TICK_S, time.monotonic() - 1)
            slots, sums = self._load
            chosen = self._random.choices(slots, cum_weights=sums, k=round(self._rate * TICK_S))
            self.requests += len(chosen)
            self._perform(Action.APPEND, [(slot, next(values)) for slot in chosen])

    def _perform(self, action, operands):
        """Perform `action` for each (slot, value) of `operands`, with one pipeline per node and attempt."""
        pending = [(Redirection(self._owners[slot], is_ask=False), slot, value) for slot, value in operands]
        for attempt in range(MAX_REDIRECTS):
            batches = defaultdict(list)
            for route, slot, value in pending:
                batches[route].append((slot, value))
            pending = []
            for route, batch in batches.items():
                try:
                    pending += self._send(action, route, batch)
                except OSError as error:
                    self.errors.append(f"{route.target}: {error}")
            if not pending:
                return
            time.sleep(0.002 * attempt)  # The nodes may need a moment to agree on the new owner.
        self.errors += [f"slot {slot}: too many redirects" for _, slot, _ in pending]

    def _send(self, action, route, batch):
        """Send and record one pipeline. Yield (route, slot, value) for each request that was redirected."""
        connection = self._connections.get(route.target)
        if connection is None or connection.error:
            connection = self._connections[route.target] = RecordingConnection(route.target, TIMEOUT_S, self._history)
        requests = []
        for slot, value in batch:
            if route.is_ask:
                requests.append(("ASKING",))
            arguments = (value,) if action is Action.APPEND else (0, -1)
            requests.append((action.value, self._keys[slot], *arguments))
        replies = connection.send(requests)
        for slot, value in batch:
            if route.is_ask and (reply := next(replies)) != b"OK":
                self.errors.append(f"ASKING: {reply}")
            reply, elements = next(replies), ()
            if isinstance(reply, int):
                self._lengths[slot].append(reply)
            elif isinstance(reply, list):
                elements = [parse_value(data) for data in reply]
            elif redirection := parse_redirection(reply, route.target):
                if not redirection.is_ask:
                    self._owners[slot] = redirection.target
                yield redirection, slot, value
                continue
            else:
                self.errors.append(str(reply))
            connection.record(action, self._keys[slot].decode(), reply, value, elements)
