"""ACL users on one in-process node: what each may do, and what happens to clients when that changes."""

from pathlib import Path

import pytest

from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import CommandError
from hashslot.node.state.client import Client
from tests.support.harness import Harness, unpack_buffers


def create_node(*users: str, **settings: str) -> Harness:
    """Return a node with `users` (each a line of ACL SETUSER arguments) in addition to the default user."""
    redis = Harness(settings={name.replace("_", "-"): value for name, value in settings.items()})
    for user in users:
        redis.run("ACL", "SETUSER", *user.split())
    return redis


def execute(redis: Harness, client: Client, *args: str) -> resp.Reply:
    """Run a request as `client`, and return the reply, or the text of an error reply."""
    reply = redis.node.run(client, [arg.encode() for arg in args])
    return reply.text if isinstance(reply, CommandError) else unpack_buffers(reply)


def connect_as(redis: Harness, name: str) -> Client:
    """Return a new client that is authenticated as the user `name`."""
    client = redis.connect()
    assert execute(redis, client, "AUTH", name, "x") == "OK"
    return client


NO_KEY = "NOPERM No permissions to access a key"


def test_user_permissions_follow_its_rules() -> None:
    redis = create_node("ann on nopass ~a* %R~b* +@all -flushall (~c +get)")
    ann = connect_as(redis, "ann")
    assert execute(redis, ann, "ACL", "WHOAMI") == b"ann"
    assert execute(redis, ann, "SET", "a1", "1") == "OK"
    assert execute(redis, ann, "GET", "b1") is execute(redis, ann, "GET", "c") is None
    assert (
        execute(redis, ann, "SET", "b1", "1")
        == execute(redis, ann, "GET", "d")
        == execute(redis, ann, "SET", "c", "1")
        == NO_KEY
    )
    assert execute(redis, ann, "FLUSHALL") == "NOPERM User ann has no permissions to run the 'flushall' command"
    assert execute(redis, ann, "COPY", "b1", "a1") == 0
    assert execute(redis, ann, "COPY", "a1", "b1") == NO_KEY
    assert redis.run("GET", "a1") == b"1"


def test_users_with_the_same_permissions_share_one_command_set() -> None:
    """The command set takes more memory than the rest of a user."""
    redis = create_node(*(f"u{number} on nopass ~{number}:* +@all -@dangerous +info" for number in range(3)))
    one, *others = (redis.node.users.by_name[f"u{number}"].selectors[0] for number in range(3))
    assert all(other.commands is one.commands for other in others)
    redis.run("ACL", "SETUSER", "u1", "-get")
    assert (
        execute(redis, connect_as(redis, "u1"), "GET", "1:a") == "NOPERM User u1 has no permissions to run the 'get' command"
    )
    assert execute(redis, connect_as(redis, "u2"), "GET", "2:a") is None


def test_unauthenticated_client_acts_as_the_default_user() -> None:
    redis = create_node("ann on >secret +@all ~*", "default off")
    anonymous = redis.connect()
    assert execute(redis, anonymous, "PING") == "NOAUTH Authentication required."
    assert str(execute(redis, anonymous, "AUTH", "secret")).startswith("ERR AUTH <password> called without any password")
    assert str(execute(redis, anonymous, "AUTH", "ann", "wrong")).startswith("WRONGPASS")
    assert execute(redis, anonymous, "AUTH", "ann", "secret") == "OK"
    assert execute(redis, anonymous, "PING") == "PONG"
    assert execute(redis, redis.client, "PING") == "PONG", "who was let in stays"


def test_requirepass_is_the_default_users_password() -> None:
    redis = create_node(requirepass="one")
    client = redis.connect()
    assert str(execute(redis, client, "AUTH", "two")).startswith("WRONGPASS")
    assert execute(redis, client, "AUTH", "default", "one") == "OK"
    redis.run("AUTH", "one")
    redis.run("CONFIG", "SET", "requirepass", "two")
    assert str(execute(redis, client, "AUTH", "one")).startswith("WRONGPASS")
    assert execute(redis, client, "AUTH", "two") == "OK"


def test_queued_commands_are_checked_again_at_exec() -> None:
    redis = create_node("ann on nopass ~* +@all")
    ann = connect_as(redis, "ann")
    for words in (["MULTI"], ["SET", "a", "1"], ["SET", "b", "1"]):
        execute(redis, ann, *words)
    redis.run("ACL", "SETUSER", "ann", "resetkeys", "~a")
    done = execute(redis, ann, "EXEC")
    assert isinstance(done, list) and done[0] == "OK"
    assert isinstance(done[1], CommandError) and done[1].text.startswith("NOPERM ACLs rules changed between")
    assert redis.run("MGET", "a", "b") == [b"1", None]


def test_user_cannot_access_forbidden_databases() -> None:
    """This includes commands that move keys between databases or affect all of them. Channels belong to no database."""
    redis = create_node("ann on nopass ~* &* +@all db=1,2")
    ann, refused = connect_as(redis, "ann"), "NOPERM No permissions to access database"
    for request in ("GET a", "MOVE a 1", "COPY a b DB 1", "SWAPDB 0 1", "SELECT 3", "FLUSHALL", "DBSIZE"):
        assert execute(redis, ann, *request.split()) == refused
    assert execute(redis, ann, "SPUBLISH", "a", "x") == 0
    assert execute(redis, ann, "SELECT", "1") == execute(redis, ann, "SWAPDB", "1", "2") == "OK"
    assert execute(redis, ann, "MOVE", "a", "2") == 0 and execute(redis, ann, "MOVE", "a", "3") == refused
    for words in (["MULTI"], ["SELECT", "2"], ["SET", "a", "1"]):
        execute(redis, ann, *words)
    assert execute(redis, ann, "EXEC") == ["OK", "OK"]
    assert redis.run("ACL", "LOG")[0][b"reason"] == b"database"


def test_scripts_run_with_their_users_permissions() -> None:
    redis = create_node("ann on nopass ~a* +@all -config")
    ann = connect_as(redis, "ann")
    call = "return redis.call('GET', ARGV[1])"
    assert execute(redis, ann, "EVAL", call, "0", "a") is None
    refused = "ERR ACL failure in script: No permissions to access a key"
    assert str(execute(redis, ann, "EVAL", call, "0", "b")).startswith(refused)
    assert execute(redis, ann, "EVAL", "return 1", "1", "b") == NO_KEY
    assert execute(redis, ann, "EVAL", "return redis.acl_check_cmd('GET', 'b')", "0") is None
    assert redis.run("EVAL", call, "0", "b") is None
    function = "function(keys) return redis.call('GET', keys[1]) end"
    redis.run("FUNCTION", "LOAD", f"#!lua name=l\nredis.register_function('f', {function})")
    assert execute(redis, ann, "FCALL", "f", "1", "a") is None
    assert execute(redis, ann, "FCALL", "f", "1", "b") == NO_KEY


def test_sort_by_and_get_require_read_access_to_all_keys() -> None:
    redis = create_node("ann on nopass ~a* +@all", "bob on nopass %W~a* %R~* +@all")
    redis.run("RPUSH", "a", "2", "1")
    ann, bob = connect_as(redis, "ann"), connect_as(redis, "bob")
    assert execute(redis, ann, "SORT", "a") == [b"1", b"2"]
    for option in ("BY", "GET"):
        refused = f"ERR {option} option of SORT denied due to insufficient ACL permissions."
        assert execute(redis, ann, "SORT", "a", option, "w_*") == refused
        assert isinstance(execute(redis, bob, "SORT", "a", option, "w_*"), list)


def test_blocked_client_gets_noperm_after_its_user_loses_the_key() -> None:
    redis = create_node("ann on nopass ~* +@all")
    ann = connect_as(redis, "ann")
    waiting = execute(redis, ann, "BLPOP", "a", "0")
    redis.run("ACL", "SETUSER", "ann", "resetkeys")
    redis.run("RPUSH", "a", "1")
    assert waiting.value.text == NO_KEY  # type: ignore[union-attr]
    assert redis.run("LRANGE", "a", "0", "-1") == [b"1"]


def test_clients_are_disconnected_when_their_user_or_channel_is_removed() -> None:
    redis = create_node("ann on nopass ~* &* +@all", "bob on nopass ~* &a* +@all")
    gone: list[str] = []
    ann, bob, still = connect_as(redis, "ann"), connect_as(redis, "bob"), connect_as(redis, "bob")
    for name, client in (("ann", ann), ("bob", bob), ("still", still)):
        client.close = lambda name=name: gone.append(name)
    assert execute(redis, bob, "SUBSCRIBE", "b") == "NOPERM No permissions to access a channel"
    execute(redis, bob, "SUBSCRIBE", "a1")
    redis.run("ACL", "SETUSER", "bob", "resetchannels", "&a1")
    assert gone == []
    redis.run("ACL", "SETUSER", "bob", "resetchannels")
    assert gone == ["bob"]
    assert redis.run("ACL", "DELUSER", "ann", "nobody") == 1
    assert gone == ["bob", "ann"]
    assert redis.run("CLIENT", "KILL", "USER", "bob") == 1
    assert gone == ["bob", "ann", "still"]


def test_denials_are_logged_and_counted() -> None:
    redis = create_node("ann on nopass ~a &a +@all -config", acllog_max_len="3")
    ann = connect_as(redis, "ann")
    for request in ("GET b", "GET b", "CONFIG GET *", "PUBLISH b x", "AUTH ann x", "AUTH bob x"):
        execute(redis, ann, *request.split())
        redis.advance(500)
    log = redis.run("ACL", "LOG")
    assert isinstance(log, list)
    entries = [(one[b"reason"], one[b"object"], one[b"username"], one[b"count"], one[b"age-seconds"]) for one in log]
    assert entries == [
        (b"auth", b"AUTH", b"bob", 1, 0.5),
        (b"channel", b"b", b"ann", 1, 1.5),
        (b"command", b"config|get", b"ann", 1, 2.0),
    ]
    info = redis.run("INFO", "stats")
    assert isinstance(info, resp.Verbatim)
    for field in ("auth:1", "cmd:1", "key:2", "channel:1"):
        assert f"acl_access_denied_{field}\r\n".encode() in info.text
    assert redis.run("ACL", "LOG", "RESET") == "OK"
    assert redis.run("ACL", "LOG") == []


def test_users_are_loaded_from_and_saved_to_the_acl_file(tmp_path: Path) -> None:
    path = tmp_path / "users.acl"
    path.write_bytes(b"\xef\xbb\xbfuser ann on nopass ~a* +@read\r\n\r\nuser bob off\r\n")
    redis = create_node(aclfile=str(path), requirepass="secret")
    redis.node.users.load()
    redis.run("AUTH", "secret")
    assert redis.run("ACL", "USERS") == [b"ann", b"bob", b"default"]
    assert b"nopass" not in redis.node.users.format_acl_lines()[2], "requirepass holds where the file has no default user"
    redis.run("ACL", "SETUSER", "bob", "on", ">x")
    assert redis.run("ACL", "SAVE") == "OK"
    saved = path.read_bytes()
    assert saved.splitlines() == redis.run("ACL", "LIST")
    path.write_bytes(b"user ann on\nuser ann off\nuser carl +nothing\n")
    with pytest.raises(CommandError, match=r"Duplicate user 'ann' found on line 2.*users.acl:3: .*'\+nothing'.*no change"):
        redis.run("ACL", "LOAD")
    path.write_bytes(saved)
    assert redis.run("ACL", "LOAD") == "OK"
    assert redis.run("ACL", "LIST") == saved.splitlines()


@pytest.mark.parametrize(("rule", "allowed"), [("db=1,2", [1, 2]), ("resetdbs", []), ("alldbs", [0, 1, 2, 3])])
def test_database_restriction_survives_the_acl_file(rule: str, allowed: list[int], tmp_path: Path) -> None:
    redis = create_node(f"ann on >x ~* +@all {rule}", aclfile=str(tmp_path / "users.acl"))
    redis.run("ACL", "SAVE")
    redis.run("ACL", "LOAD")
    ann = connect_as(redis, "ann")
    assert [number for number in range(4) if execute(redis, ann, "SELECT", str(number)) == "OK"] == allowed


def test_commands_from_the_primary_bypass_acls() -> None:
    redis = create_node("root on nopass ~* +@all", "default off -@all resetkeys")
    primary = redis.connect()
    primary.mark_as_primary()
    for words in (["SET", "a", "1"], ["MULTI"], ["SET", "b", "1"], ["EXEC"]):
        execute(redis, primary, *words)
    assert execute(redis, connect_as(redis, "root"), "MGET", "a", "b") == [b"1", b"1"]
