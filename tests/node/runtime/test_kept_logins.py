"""A node with `keep-changes` revives no login after a crash."""

from contextlib import contextmanager

import pytest
import redis

from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range, free_port
from tests.support.processes.server_run import ServerRun, client_of

pytestmark = pytest.mark.real


@contextmanager
def run_until_killed(directory, configured, accepted, *settings):
    """Yield a client with the password `accepted` of a node that is started with the password `configured`."""
    port = free_port()
    options = ("--port", str(port), "--keep-changes", "yes", "--requirepass", configured, "--user", "former on >f +@all")
    with (
        ServerRun("hashslot", directory, *options, *settings).wait_until_ready(),
        client_of(port, password=accepted) as client,
    ):
        yield client


def test_changes_last_until_another_value_is_configured(tmp_path):
    with run_until_killed(tmp_path, "old", "old") as client:
        client.execute_command("ACL DELUSER", "former")
        client.execute_command("ACL SETUSER", "app", "on", ">a", "~k*", "(+get ~other)")
        client.config_set("requirepass", "new")
        users = client.acl_list()
    with run_until_killed(tmp_path, "old", "new") as client:
        assert client.acl_list() == users
    with run_until_killed(tmp_path, "newest", "newest") as client:
        assert client.acl_users() == ["app", "default"]


def test_removed_password_returns(tmp_path):
    with run_until_killed(tmp_path, "old", "old") as client:
        client.config_set("requirepass", "")
    with run_until_killed(tmp_path, "old", None) as client, pytest.raises(redis.AuthenticationError):
        client.ping()


def test_masterauth_follows_the_kept_password_if_it_was_the_configured_one(tmp_path):
    with run_until_killed(tmp_path, "old", "old", "--masterauth", "old") as client:
        client.config_set("requirepass", "new")
    with run_until_killed(tmp_path, "old", "new", "--masterauth", "old") as client:
        assert client.config_get("masterauth") == {"masterauth": "new"}


def test_member_without_its_files_accepts_no_deleted_user_from_its_first_reply(tmp_path):
    ports = [first_port := find_free_port_range(2), first_port + 1]
    directories = [tmp_path / str(port) for port in ports]

    def start(index):
        directories[index].mkdir(exist_ok=True)
        options = ("--port", str(ports[index]), "--cluster-enabled", "yes", "--keep-changes", "yes")
        return ServerRun("hashslot", directories[index], *options, "--requirepass", "pw", "--user", "former on >f +@all")

    with start(0).wait_until_ready(), client_of(ports[0], password="pw") as first:
        with start(1).wait_until_ready(), client_of(ports[1], password="pw") as second:
            first.execute_command("CLUSTER MEET", "127.0.0.1", ports[1])
            until(lambda: f":{ports[0]}@" in (directories[1] / "nodes.conf").read_text(), "joined")
            for client in (first, second):
                client.execute_command("ACL DELUSER", "former")
        (directories[1] / "kept-logins.json").unlink()
        revoked = client_of(ports[1], username="former", password="f")
        with start(1).wait_until_ready(), revoked, pytest.raises(redis.AuthenticationError):
            revoked.ping()
