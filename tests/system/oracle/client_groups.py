"""Play a scenario of several clients on a real server and on a node, and compare what each client receives."""

from collections.abc import Container
from itertools import groupby

from hashslot.node.protocol import resp
from tests.support.oracle.oracle import split_arguments
from tests.support.oracle.replies import RawConnection, ReplyTree


class ClientGroup:
    """The named clients of a scenario, connected to one server."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._clients: dict[str, RawConnection] = {}
        self._ids: dict[str, str] = {}
        self._marks = 0
        self._connection = RawConnection(port)
        self._connection.call(b"FLUSHALL")

    def send(self, name: str, requests: str) -> dict[str, list[ReplyTree]]:
        """Send `requests` as the client `name`, and return what each client received."""
        if name not in self._clients:
            self._clients[name] = RawConnection(self._port, int(name[1]))
            self._ids[name] = self._clients[name].call(b"CLIENT", b"ID").value.decode()
        for other, client_id in self._ids.items():
            requests = requests.replace(f"${other}", client_id)
        chunk = b"".join(resp.encode_request(split_arguments(item)) for item in requests.split(" | "))
        self._clients[name].socket.sendall(chunk)
        first = self._receive_pending(name) + self._receive_pending(
            name
        )  # Some messages follow the reply, at the end of the event-loop iteration.
        return {name: first} | {other: self._receive_pending(other) for other in list(self._clients) if other != name}

    def _receive_pending(self, name: str) -> list[ReplyTree]:
        """Return everything that the client `name` receives before the reply to a PING with a unique marker."""
        client = self._clients[name]
        self._marks += 1
        mark = b"mark %d" % self._marks
        received: list[ReplyTree] = []
        try:
            client.socket.sendall(resp.encode_request([b"PING", mark]))
            self._read_until_mark(client, mark, received)
        except ConnectionError:
            del self._clients[name]
            received.append(ReplyTree("gone", None))
        return _sort_pattern_messages(received)

    def _read_until_mark(self, client: RawConnection, mark: bytes, received: list[ReplyTree]) -> None:
        """Append the client's replies to `received` until the one that ends with `mark`."""
        while not _ends_with(tree := client.read(), mark):
            is_greeting = tree.kind == "*" and bool(tree.value) and tree.value[0].value == b"server"
            received.append(ReplyTree("HELLO", None) if is_greeting else self._mask_client_ids(tree))

    def _mask_client_ids(self, tree: ReplyTree) -> ReplyTree:
        """Replace client IDs, which differ between servers, with client names.

        Also normalizes the null that invalidates all keys. We use the null of the receiver's protocol; real servers use
        that of the client that redirects to it.
        """
        names = {client_id.encode(): name for name, client_id in self._ids.items()}
        if tree.kind == ">" and tree.value[0].value == b"tracking-redir-broken":
            return ReplyTree(">", [tree.value[0], names[tree.value[1].value]])
        if tree.kind == "%":
            return ReplyTree(
                "%", [(name, names.get(item.value, item) if item.kind == ":" else item) for name, item in tree.value]
            )
        if tree.kind == "*" and tree.value and any(item.kind == "%" for item in tree.value):
            return ReplyTree("*", [self._mask_client_ids(item) for item in tree.value])
        if tree.kind == "*" and len(tree.value or ()) == 3 and tree.value[1].value == b"__redis__:invalidate":
            return ReplyTree("*", [*tree.value[:2], tree.value[2].value or None])
        return tree

    def close(self) -> None:
        for client in (*self._clients.values(), self._connection):
            client.close()


def _sort_pattern_messages(received: list[ReplyTree]) -> list[ReplyTree]:
    """Sort consecutive deliveries of one message to several patterns, whose order is undefined."""
    groups = groupby(received, lambda tree: _is_pmessage(tree) and (tree.value[2], tree.value[3]))
    return [tree for key, group in groups for tree in (sorted(group) if key else group)]


def _is_pmessage(tree: ReplyTree) -> bool:
    return tree.kind in "*>" and bool(tree.value) and tree.value[0].value == b"pmessage"


def _ends_with(tree: ReplyTree, mark: bytes) -> bool:
    """Return whether `tree` is `mark`, or an array that ends with it."""
    return tree.value == mark or (tree.kind == "*" and bool(tree.value) and tree.value[-1].value == mark)


def check_scenario(
    scenario: str,
    kind: str,
    real_clients: ClientGroup,
    our_clients: ClientGroup,
    known_differences: Container[tuple[str, str]],
) -> None:
    """Run a scenario on both servers and assert that the clients receive the same. `$A2` is the ID of client A2."""
    mismatches = []
    for line in filter(None, map(str.strip, scenario.splitlines())):
        name, _, requests = line.partition(": ")
        theirs, ours = real_clients.send(name, requests), our_clients.send(name, requests)
        if (kind, line) in known_differences:
            assert theirs != ours, f"the known difference is gone: {line}"
        elif theirs != ours:
            mismatches.append(f"{line}\n  theirs: {theirs}\n  ours:   {ours}")
    real_clients.close()
    our_clients.close()
    assert not mismatches, "\n" + "\n".join(mismatches)
