"""The clients of `hashslot verify`: they read and write without retries, and record every attempt. Performs I/O: sockets."""

import asyncio
import random
import sys
import time
from array import array
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from itertools import count
from typing import Any

from hashslot.client.asynchronous import AsyncConnectionPool, NoReplyError, NotConnectedError
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address, NodeReplyError, Request, parse_redirection
from hashslot.cluster.slots import key_slot
from hashslot.verify.history import FOREIGN, NIL, Action, Operation, Outcome

HASH_TAGS = 16
"""The keys are spread over this many hash tags. Each tag has one register, and one list at a time."""
_LIST_LENGTH = 64
"""After this many appends a tag gets a new list, which keeps each LRANGE reply small."""
_ACTION_WEIGHTS = {Action.APPEND: 4, Action.READ_LIST: 2, Action.WRITE: 2, Action.READ: 2}
_REQUEST_TIMEOUT_S = 1.0
_WAIT_TIMEOUT_MS = 900
_MAX_REDIRECTS = 5
_RETRY_DELAY_S = 0.1
_NOT_EXECUTED = frozenset((
    "ASK", "BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "MISCONF", "MOVED", "NOAUTH", "NOPERM", "NOREPLICAS", "OOM",
    "READONLY", "TRYAGAIN",
))  # fmt: skip
"""Error prefixes that promise that the command was not executed. After any other error, the outcome is unknown."""


def classify_reply(reply: object) -> Outcome:
    """Return the outcome of a request, given its `reply` or the exception that stands for one."""
    if isinstance(reply, NodeReplyError):
        return Outcome.REFUSED if str(reply).partition(" ")[0] in _NOT_EXECUTED else Outcome.UNKNOWN
    if isinstance(reply, NoReplyError):
        return Outcome.REFUSED if isinstance(reply, NotConnectedError) else Outcome.UNKNOWN
    return Outcome.OK


class RoutingClient:
    """One client's connections and its own slot map, which it updates only from redirects.

    A client therefore keeps using a replaced primary for as long as that node answers, which is how stale reads show.
    """

    def __init__(self, addresses: list[Address], access: ConnectOptions, source: random.Random) -> None:
        """Create a client that tries a random one of `addresses` when it does not know the owner of a slot."""
        self._addresses = addresses
        self._source = source
        self._pool = AsyncConnectionPool(access)
        self._owners: dict[int, Address] = {}

    async def execute(self, request: Request) -> tuple[Outcome, Any, Address]:
        """Send `request`, whose second argument is its key, following MOVED and ASK but never repeating it otherwise.

        Returns the outcome, the reply or the exception, and the node that was tried last.
        """
        slot = key_slot(request[1].encode())
        target = self._owners.pop(slot, None) or self._source.choice(self._addresses)
        requests, redirects = [request], 0
        while True:
            try:
                reply = await self._pool.get_connection(target).execute(requests, _REQUEST_TIMEOUT_S)
            except NoReplyError as error:
                return classify_reply(error), error, target
            except NodeReplyError as error:
                redirection = parse_redirection(error, target)
                if redirection is None or redirects == _MAX_REDIRECTS:
                    return classify_reply(error), error, target
                target, redirects = redirection.target, redirects + 1
                requests = [("ASKING",), request] if redirection.is_ask else [request]
            else:
                self._owners[slot] = target
                return Outcome.OK, reply, target

    async def wait_for_replicas(self, address: Address, replicas: int) -> bool:
        """Send WAIT to the node at `address`, and return whether `replicas` replicas have this client's last write."""
        request = ("WAIT", replicas, _WAIT_TIMEOUT_MS)
        connection = self._pool.get_connection(address)
        if not connection.is_open:  # On a new connection, WAIT would not cover the write.
            return False
        try:
            return bool(await connection.execute([request], _REQUEST_TIMEOUT_S) >= replicas)
        except NoReplyError, NodeReplyError:
            return False

    def close(self) -> None:
        """Close all connections."""
        self._pool.close()


class Workload:
    """Concurrent clients that append to lists, write registers and read both, under one key prefix."""

    def __init__(self, addresses: Sequence[Address], access: ConnectOptions, prefix: str, clients: int, seed: int) -> None:
        """Prepare `clients` clients for the nodes at `addresses`. `seed` determines each client's choice of operations."""
        self.history: list[Operation] = []
        self.errors = Counter[str]()
        """How often each error text was seen."""
        self._prefix = prefix
        self._began_s = time.monotonic()
        self._sources = [random.Random(f"{seed}:{number}") for number in range(clients)]
        self._clients = [RoutingClient(list(addresses), access, random.Random(seed)) for _ in range(clients)]
        self._values = count(1)
        self._append_counts = [0] * HASH_TAGS
        self._keys: dict[str, str] = {}
        """Every key that was used, mapped to itself so that its operations share one string."""

    @property
    def elapsed_s(self) -> float:
        """The current time on the history's clock, which started when this workload was created."""
        return time.monotonic() - self._began_s

    def get_slot(self, tag: int) -> int:
        """Return the hash slot of the keys with hash tag number `tag`."""
        return key_slot(self._make_key(tag, "").encode())

    async def run(self, rate: int, stop: asyncio.Event) -> None:
        """Send up to `rate` operations per second until `stop` is set and every client's last request has ended."""
        interval_s = len(self._clients) / rate
        clients = zip(self._clients, self._sources, strict=True)
        await asyncio.gather(*(self._run_client(client, source, interval_s, stop) for client, source in clients))

    async def read_all_keys(self, timeout_s: float) -> None:
        """Record a final read of every key, retrying for at most `timeout_s`. Call this after `run` has returned."""

        async def read(client: RoutingClient, key: str) -> bool:
            """Read `key` once, and return whether that succeeded."""
            return await self._perform(client, Action.READ if key.endswith(":register") else Action.READ_LIST, key)

        await self._visit_keys(read, timeout_s)

    async def delete_all_keys(self, timeout_s: float) -> int:
        """Delete every key that was used, retrying for at most `timeout_s`. Return how many could not be deleted."""

        async def delete(client: RoutingClient, key: str) -> bool:
            """Try once to delete `key`, and return whether that succeeded."""
            return (await client.execute(("DEL", key)))[0] is Outcome.OK

        return await self._visit_keys(delete, timeout_s)

    def close(self) -> None:
        """Close the connections of all clients."""
        for client in self._clients:
            client.close()

    async def _run_client(
        self, client: RoutingClient, source: random.Random, interval_s: float, stop: asyncio.Event
    ) -> None:
        """Perform one random operation about every `interval_s` seconds until `stop` is set."""
        actions, weights = list(_ACTION_WEIGHTS), list(_ACTION_WEIGHTS.values())
        while not stop.is_set():
            due_s = self.elapsed_s + interval_s
            (action,), tag = source.choices(actions, weights), source.randrange(HASH_TAGS)
            is_register = action in (Action.WRITE, Action.READ)
            key = self._make_key(tag, "register" if is_register else f"list-{self._append_counts[tag] // _LIST_LENGTH}")
            self._append_counts[tag] += action is Action.APPEND
            await self._perform(client, action, self._keys.setdefault(key, key))
            with suppress(TimeoutError):
                async with asyncio.timeout(due_s - self.elapsed_s):
                    await stop.wait()

    def _make_key(self, tag: int, name: str) -> str:
        """Return the key called `name` under hash tag number `tag`."""
        return f"{self._prefix}{{{tag}}}:{name}"

    async def _perform(self, client: RoutingClient, action: Action, key: str) -> bool:
        """Have `client` attempt `action` on `key` once, and add it to the history. Return whether it was acknowledged."""
        value = next(self._values) if action in (Action.APPEND, Action.WRITE) else NIL
        arguments = (value,) if value else (0, -1) if action is Action.READ_LIST else ()
        start_s = self.elapsed_s
        outcome, reply, (host, port) = await client.execute((action.value, key, *arguments))
        end_s = self.elapsed_s
        elements: Sequence[int] = ()
        if outcome is not Outcome.OK:
            self.errors[str(reply)] += 1
        elif action is Action.READ_LIST:
            elements = array("q", map(parse_value, reply))
        elif action is Action.READ and reply is not None:
            value = parse_value(reply)
        self.history.append(Operation(action, key, outcome, start_s, end_s, value, elements, sys.intern(f"{host}:{port}")))
        return outcome is Outcome.OK

    async def _visit_keys(self, visit: Callable[[RoutingClient, str], Awaitable[bool]], timeout_s: float) -> int:
        """Call `visit` for every key until it returns True or `timeout_s` has passed. Return how many keys are left."""
        pending = deque(self._keys)
        deadline_s = self.elapsed_s + timeout_s

        async def work(client: RoutingClient) -> None:
            """Call `visit` with `client` for each queued key until time runs out, and requeue the keys that fail."""
            while pending and self.elapsed_s < deadline_s:
                key = pending.popleft()
                if not await visit(client, key):
                    pending.append(key)
                    await asyncio.sleep(_RETRY_DELAY_S)

        await asyncio.gather(*map(work, self._clients))
        return len(pending)


def parse_value(data: bytes) -> int:
    """Return the positive integer in `data`, or `FOREIGN` if another program has stored something else there."""
    return int(data) if data.isdigit() and len(data) < 19 and int(data) else FOREIGN
