"""A node with `keep-changes` revives no login after a crash."""

from contextlib import contextmanager

import pytest
import redis

from tests.support.processes.ports import free_port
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
