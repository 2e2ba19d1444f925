"""The keys that ACLs, routing and held replies see are those that the handler uses, with the access that it needs.

The requests come from each command's syntax, with repeated options and with arguments that are spelled like options.
Compiled handlers cannot be spied on, so each argument is made the name of an expired key, which any lookup deletes.
"""

import re
from functools import cache
from itertools import count

import pytest

from hashslot.cluster.slots import key_slot, ranges_to_bitmap
from hashslot.gossip.messages import NodeFlag
from hashslot.node.access.permissions import parse_access_flags
from hashslot.node.access.selectors import READ, WRITE
from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.key_flags import find_keys_and_flags
from hashslot.node.protocol.resp import encode_request
from tests.support.engines.connections import ServedNode
from tests.support.engines.socketless import ME, OTHER
from tests.support.fakes.cluster_members import make_saved_node, restore_machine
from tests.support.generators.syntax_requests import (
    KEY,
    SETUPS,
    fill_lines,
    find_kind,
    list_templates,
    list_templates_with_two_options,
    name_keys,
)

WITH_KEYS = [
    command
    for command in COMMANDS.iter_with_subcommands()
    if command.key_index and command.group != "scripting" and command.keys[0].flags != "not_key"
]
"""A script's keys are those of the commands that it calls."""

SECRETS = {
    "string": "APPEND k {}",
    "hash": "HSET k a {0} s{0} 1",
    "list": "RPUSH k s{0}|LPUSH k s{0}",
    "set": "SADD k s{}",
    "sorted": "ZADD k 0 s{0} 4 t{0}",
    "geo": "GEOADD k 1 1 s{}",
    "array": "ARSET k 1 s{}",
    "stream": "DEL k|" + SETUPS["stream"].replace("1 a 1", "1 a s{}"),
    "json": 'JSON.ARRAPPEND k $[0] "s{}"',
    "ft": "FT.SUGADD k a{} 1",
    "vector": "VADD k VALUES 2 1 1 s{}",
}
"""The requests that put a recognizable number into a key of each kind that stores what it is given."""

WRITE_WITHOUT_PERMISSION = {"pfcount", "pfdebug", "xreadgroup"}
"""As in Redis, the permission to read is enough to cache a count, change an encoding, or move a consumer group on."""
READ_WITHOUT_PERMISSION = {"xclaim", "xautoclaim"}
"""As in Redis, the permission to write is enough to get the entries that a consumer claims."""
USE_NO_LOOKUP = {"watch", "copy"}
"""WATCH only notes its keys, and COPY may write to another database."""
ALWAYS_FAIL = {"bf.loadchunk", "cf.loadchunk", "restore-chunk", "ts._insertchunks", "ts.deleterule", "object|freq"}
"""These need what another command has returned or prepared."""


@cache
def list_requests(command):
    """Return each form of `command`, also with two options, and with an argument that is spelled like one.

    If options decide where its keys are, each argument is spelled so in turn. Otherwise only the keys of one form are.
    """
    tokens = sorted({word.lower().encode() for word in re.findall(r"\b[A-Z]+\b", command.syntax)[1:]})
    single, paired = [*list_templates(command), *list_templates(command, times=2)], list_templates_with_two_options(command)
    if command.find_keys or any(spec.keyword for spec in command.keys):
        doubled = [form for form in paired if any(form.count(token.upper()) > 1 for token in tokens)]
        places = [(template, index) for template in single + doubled for index in range(1, len(template))]
    else:
        places = [(single[-1], index) for index, arg in enumerate(single[-1]) if arg == KEY]
    spelled = [(*template[:index], token, *template[index + 1 :]) for template, index in places for token in tokens]
    templates = dict.fromkeys(single + paired + spelled)
    return [name_keys(form, (b"key%d" % number for number in count())) for form in templates if command.allows(form)]


class Observer:
    """A node that runs requests, and reports what they do to its keys."""

    def __init__(self, *, front, **options):
        self.served = ServedNode(native=False, front=front, settings={"rdbcompression": "no"}, **options)
        self.admin, self.client = self.served.connect(), self.served.connect()

    def prepare(self, *requests):
        self.admin.send(b"".join(map(encode_request, requests)))
        return self.admin.take()

    def call(self, request):
        """Return the reply to `request`, which times out at once if it blocks."""
        self.client.send(encode_request(request))
        if reply := self.client.take():
            return reply
        self.admin.execute(f"CLIENT UNBLOCK {self.client.connection.client.id}")
        return self.client.take()

    def read_key(self, key):
        return self.prepare([b"DUMP", key], [b"PEXPIRETIME", key])

    def observe(self, kind, request, existing):
        """Run `request` on the keys `existing`. Return its reply, and the keys that it has used, changed and revealed.

        Of the `existing` keys, only those that it has changed or revealed count as used.
        """
        expired = {*request} - {*existing}
        secrets = {key: b"90817263540%d" % number for number, key in enumerate(existing)}
        setup = [[b"FLUSHDB"], *([b"SET", key, b"expired", b"PX", b"1"] for key in expired)]
        for key, secret in secrets.items():
            setup += fill_lines(SETUPS[kind], key) + fill_lines(SECRETS.get(kind, "PING").format(secret.decode()), key)
        self.prepare(*setup)
        before = {key: self.read_key(key) for key in existing}
        expiry_ms = self.served.now_ms + 1
        self.served.now_ms += 2
        reply = self.call(request)
        database = self.served.node.databases[0]
        untouched = {key for key in expired if database.expires.get(key) == expiry_ms}
        after = {key: self.read_key(key) for key in {*database.keys(), *existing} - untouched}
        changed = {key for key in after if after[key] != before.get(key)}
        revealed = {
            key
            for key, secret in secrets.items()
            if secret in reply or any(secret in value for other, value in after.items() if other != key)
        }
        return reply, (expired - untouched) | changed | revealed, changed, revealed


@cache
def get_observer(front):
    return Observer(front=front)


def find_declared_access(command, request):
    """Return the permissions that `request` needs for each key."""
    declared = {}
    for index, flags in find_keys_and_flags(command, request):
        declared[request[index]] = declared.get(request[index], 0) | parse_access_flags(flags)
    return declared


def check_handler(observer, command, request):
    """Check `request` when none, all, or all but one of its declared keys exist. Return whether it ever succeeds."""
    declared = find_declared_access(command, request)
    states = [[]]
    if command.name != "migrate":  # It would send a key that exists.
        states += [declared, *([key for key in declared if key != missing] for missing in declared)]
    all_used, is_valid = set(), False
    for existing in dict.fromkeys(map(tuple, states)):
        reply, used, changed, revealed = observer.observe(find_kind(command), request, existing)
        assert used <= declared.keys(), f"{request} uses undeclared keys"
        if command.name not in WRITE_WITHOUT_PERMISSION:
            assert all(declared[key] & WRITE for key in changed), f"{request} changes {changed}"
        if command.name not in READ_WITHOUT_PERMISSION:
            assert all(declared[key] & READ for key in revealed), f"{request} reveals {revealed}"
        all_used |= used
        is_valid |= not reply.startswith(b"-")
    if is_valid:
        assert all_used == declared.keys() or command.name in USE_NO_LOOKUP, f"{request} declares keys that it does not use"
        assert {*command.get_keys(request)} == declared.keys(), f"{request} is routed by other keys"
    return is_valid


@pytest.fixture(params=[False, True], ids=["python", "native"])
def front(request):
    return request.param


@pytest.mark.parametrize("command", WITH_KEYS, ids=lambda command: command.name)
def test_handler_uses_exactly_the_declared_keys(command, front):
    valid = [request for request in list_requests(command) if check_handler(get_observer(front), command, request)]
    assert valid or command.name in ALWAYS_FAIL, (
        "no request succeeds: give its arguments ordinary values in syntax_requests.py"
    )


def make_cluster_without_own_slots():
    return restore_machine(
        [
            make_saved_node(ME, 7000, NodeFlag.MYSELF | NodeFlag.PRIMARY, epoch=1),
            make_saved_node(OTHER, 7001, NodeFlag.PRIMARY, ranges_to_bitmap([(0, 16_383)]), epoch=2),
        ]
    )


def test_requests_are_routed_by_the_declared_keys(front):
    observer = Observer(front=front, cluster=make_cluster_without_own_slots())
    for command in WITH_KEYS:
        for request in list_requests(command):
            if slots := {key_slot(key) for key in find_declared_access(command, request)}:
                expected = b"-CROSSSLOT " if len(slots) > 1 else b"-MOVED %d " % min(slots)
                assert observer.call(request).startswith(expected), request


def test_each_declared_key_needs_its_permission(front):
    observer = Observer(front=front)
    observer.client.execute("ACL SETUSER app on nopass +@all", "AUTH app any")
    for command in WITH_KEYS:
        for request in list_requests(command):
            for key in find_declared_access(command, request):
                others = [b"~" + arg for arg in request if arg != key and arg.isalnum()]
                assert observer.prepare([b"ACL", b"SETUSER", b"app", b"resetkeys", *others]) == b"+OK\r\n"
                assert observer.call(request).startswith(b"-NOPERM "), (request, key)
