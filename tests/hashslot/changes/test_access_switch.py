"""`hashslot restart` changes users, passwords and certificates under a client, and revives no revoked login."""

import json
import re
import shutil
from functools import partial
from itertools import count

import pytest
import redis

from hashslot.changes import access_switch
from hashslot.changes.node_restart import NodeRestart
from tests.hashslot.changes.clusters import run
from tests.support.certificates import CertificateSet, create_certificates
from tests.support.processes.polling import until
from tests.support.processes.server_run import client_of

pytestmark = [
    pytest.mark.real,
    pytest.mark.filterwarnings("ignore:subprocess .* is still running"),
]
PAIR = ("--shards", 1, "--replicas", 1)
BOTH_PASSWORDS = "user=default on >old >new ~* &* +@all"
NAMES = "subjectAltName = IP:127.0.0.1, DNS:localhost"


def list_accepted(cluster, *logins):
    """Return those of `logins` ("user:password", or "" for none) that all nodes accept. The rest must fail on all."""

    def is_accepted(port, login):
        user, _, password = login.partition(":")
        try:
            with client_of(port, username=user or None, password=password or None) as client:
                return client.ping()
        except redis.AuthenticationError:
            return False
        except redis.exceptions.NoPermissionError:
            return True

    results = {login: {is_accepted(port, login) for port in (cluster.port, cluster.port + 1)} for login in logins}
    assert all(len(result) == 1 for result in results.values()), results
    return [login for login in logins if True in results[login]]


def call_all(cluster, *request):
    for port in (cluster.port, cluster.port + 1):
        cluster.execute(port, *request)


def test_added_user_joins_the_stored_ones(cluster, tmp_path):
    users = ("default off", "admin on >a ~* &* +@all", "node on >n +psync +replconf +ping +cluster +info")
    options = [argument for user in users for argument in ("--user", user)]
    login = ("--masteruser", "node", "--masterauth", "n")
    cluster.start(*PAIR, *options, *login, "--dir", tmp_path / "data", access={"username": "admin", "password": "a"})
    stored = cluster.read_stored()
    assert "node lacks +psync" in run("restart", "--user", "node on >n +ping +replconf", "--yes", status=1)
    assert "has another password" in run("restart", "--user", "node on >m +@all", "--yes", status=1)
    assert cluster.read_stored() == stored
    with cluster.keep_writing():
        plan = run("restart", "--setting", "user=report on >r ~* +@read", "--yes")
        run("restart", "--user", "node on >m +psync +replconf +ping", "--masterauth", "m", "--yes")
    assert "The user report is added" in plan and "Warning" not in plan
    cluster.reboot()
    assert list_accepted(cluster, "", "admin:a", "report:r", "node:n", "node:m") == ["admin:a", "report:r", "node:m"]


def test_revoked_password_and_deleted_user_stay_so_also_on_a_node_that_was_down(cluster, tmp_path):
    cluster.start(*PAIR, "--user", "app on >leaked +@all", "--user", "former on >f +@all", "--dir", tmp_path / "data")
    call_all(cluster, "ACL", "SETUSER", "app", "resetpass", ">fresh", "~it's", '(+get ~"a)')
    call_all(cluster, "ACL", "DELUSER", "former")
    rules = cluster.execute(cluster.port, "ACL", "LIST")
    cluster.kill(cluster.port + 1)
    run("restart", "--yes")
    cluster.reboot()
    assert list_accepted(cluster, "app:leaked", "app:fresh", "former:f") == ["app:fresh"]
    assert cluster.execute(cluster.port, "ACL", "LIST") == rules


def test_password_that_is_revoked_during_a_restart_stops_it(cluster, monkeypatch):
    cluster.start(*PAIR, "--user", "app on >leaked +@all")
    await_return = NodeRestart.await_return

    def return_and_revoke(restart, requested):
        await_return(restart, requested)
        call_all(cluster, "ACL", "SETUSER", "app", "resetpass", ">fresh")

    with monkeypatch.context() as patch:
        patch.setattr(NodeRestart, "await_return", return_and_revoke)
        assert "have changed meanwhile" in run("restart", "--yes", status=1)
    run("restart", "--yes")
    assert list_accepted(cluster, "app:leaked", "app:fresh") == ["app:fresh"]


@pytest.mark.parametrize("option", ["aclfile", "include"])
def test_edited_file_of_users_applies_but_does_not_undo_a_command(cluster, tmp_path, option):
    (file := tmp_path / "users").write_text("user app on >first +@all\n")
    cluster.start(*PAIR, f"--{option}", file)
    file.write_text("user app on >second +@all\n")
    assert "previous password of app" in run("restart", "--yes")
    call_all(cluster, "ACL", "SETUSER", "app", ">third", "<second")
    assert "would undo the changes of these users on the running nodes: app." in run("restart", "--yes", status=1)
    if option == "aclfile":
        run("cluster", "call", cluster.port, "ACL", "SAVE")
        assert "has no effect" in run("restart", "--requirepass", "a", "--yes", status=1)
        run("restart", "--yes")
    else:
        file.write_text("user app on >third +@all\n")
        run("restart", "--include", file, "--yes")
    assert list_accepted(cluster, "app:first", "app:second", "app:third") == ["app:third"]


def test_running_cluster_gets_its_first_aclfile(cluster, tmp_path):
    cluster.start(*PAIR, "--dir", tmp_path / "data")
    run("restart", "--dry-run", "--aclfile", tmp_path / "missing", status=1)
    (file := tmp_path / "users.acl").write_text("user default off\nuser app on >a ~* &* +@all\n")
    run("restart", "--aclfile", file, "--yes")
    assert not any("NOPERM" in log.read_text() for log in cluster.directory.glob("*/node.log"))
    cluster.access |= {"username": "app", "password": "a"}
    assert list_accepted(cluster, "", "app:a") == ["app:a"]
    assert cluster.execute(cluster.port, "ACL", "USERS") == [b"app", b"default"]
    cluster.reboot()


@pytest.mark.parametrize("mode", [(), ("--sync", "--restart")], ids=["asynchronous", "synchronous"])
def test_password_rotates_with_a_period_in_which_both_work(cluster, tmp_path, mode):
    cluster.start(*PAIR, *mode, "--dir", tmp_path / "data", password="old")
    with cluster.keep_writing():
        run("restart", "--setting", BOTH_PASSWORDS, "--yes")
    secret = (cluster.directory / "launcher.secret").read_text()
    assert list_accepted(cluster, "", ":old", ":new") == [":old", ":new"]
    cluster.access["password"] = "new"
    with cluster.keep_writing():
        run("restart", "--setting", "requirepass=new", "--yes")
    assert list_accepted(cluster, "", ":old", ":new", f"hashslot-control:{secret}") == [":new"]
    assert json.loads(cluster.read_stored())["options"].count("--user") == 0
    cluster.reboot()
    assert list_accepted(cluster, "", ":old", ":new") == [":new"]


def test_change_of_logins_restarts_no_node_and_closes_only_revoked_connections(cluster):
    cluster.start(*PAIR, password="old")
    pids = cluster.read_info("process_id")
    run("restart", "--setting", BOTH_PASSWORDS, "--yes")
    cluster.access["password"] = "new"
    with client_of(cluster.port, password="old") as revoked, client_of(cluster.port, password="new") as current:
        revoked_id, current_id = revoked.client_id(), current.client_id()
        assert "No node restarts" in run("restart", "--requirepass", "new", "--yes")
        assert {revoked_id, current_id} & {int(client["id"]) for client in current.client_list()} == {current_id}
    assert cluster.read_info("process_id") == pids


@pytest.mark.parametrize("ending", ["down", "kill"])
def test_logins_that_commands_have_revoked_stay_so_under_the_original_line(cluster, tmp_path, ending):
    line = (*PAIR, "--user", "former on >f +@all", "--dir", tmp_path / "data")
    cluster.start(*line, password="old")
    cluster.execute(cluster.port + 1, "ACL", "DELUSER", "former")
    call_all(cluster, "CONFIG", "SET", "requirepass", "new", "masterauth", "new")
    cluster.access["password"] = "new"
    if ending == "kill":
        for port in (cluster.port + 1, cluster.port):
            cluster.kill(port)
    for _ in range(2):
        run("down")
        run("up", "--detach", *line, "--requirepass", "old")
        assert list_accepted(cluster, "", ":old", ":new", "former:f") == [":new"]
    cluster.assert_complete()


def test_unset_variable_neither_opens_a_cluster_nor_revives_its_revoked_password(cluster, tmp_path):
    cluster.start(*PAIR, "--dir", tmp_path / "data", password="old")
    run("restart", "--requirepass", "new", "--yes")
    run("down")
    line = ("up", "--detach", "--dir", cluster.directory)
    assert "--no-password" in run(*line, "--requirepass", "", status=2)
    run(*line, "--requirepass", "old")
    assert list_accepted(cluster, "", ":old", ":new") == [":new"]
    run("down")
    run(*line, "--no-password")
    assert list_accepted(cluster, "") == [""]


def test_client_that_names_the_default_user_survives_the_first_password_and_its_removal(cluster):
    cluster.start(*PAIR, access={"username": "default", "password": "new"})
    with cluster.keep_writing():
        assert "no longer connect as default" in run("restart", "--requirepass", "new", "--yes")
        assert list_accepted(cluster, "", ":new") == [":new"]
        assert "--no-password" in run("restart", "--requirepass", "", "--yes", status=1)
        assert "anyone can then log in" in run("restart", "--no-password", "--yes")
        assert list_accepted(cluster, "") == [""]


@pytest.mark.parametrize("completed_steps", [1, 5, 8])
def test_rotation_that_is_killed_within_a_switch_finishes_when_it_is_repeated(cluster, monkeypatch, completed_steps):
    cluster.start(*PAIR, password="old")
    execute = access_switch._execute

    def execute_and_die(*arguments):
        execute(*arguments)
        if next(steps) == completed_steps:
            raise KeyboardInterrupt

    for setting, password in ((BOTH_PASSWORDS, "old"), ("requirepass=new", "new"), ("requirepass=newest", "newest")):
        steps = count(1)
        with monkeypatch.context() as patch:
            patch.setattr(access_switch, "_execute", execute_and_die)
            run("restart", "--setting", setting, "--yes", status=130)
        run("restart", "--setting", setting, "--yes")
        cluster.access["password"] = password
        cluster.assert_complete()
    assert list_accepted(cluster, "", ":old", ":new", ":newest") == [":newest"]


def test_password_that_was_changed_on_the_nodes_reaches_every_tool_and_a_missing_node(cluster, tmp_path):
    cluster.start(*PAIR, "--dir", tmp_path / "data", "--masterauth", "old", password="old")
    cluster.kill(cluster.port + 1)
    cluster.execute(cluster.port, "CONFIG", "SET", "requirepass", "new")
    cluster.access["password"] = "new"
    run("up", "--dir", cluster.directory)
    assert "No problem found." in run("cluster", "check") and "healthy" in run("status")
    assert "CONFIG SET has changed the password" in run("restart", "--yes")
    assert list_accepted(cluster, ":old", ":new") == [":new"]
    cluster.reboot()


def test_node_that_the_others_would_reject_is_not_started_until_a_restart_has_stored_the_password(cluster, tmp_path):
    cluster.start(*PAIR, "--dir", tmp_path / "data", password="old")
    call_all(cluster, "ACL", "SETUSER", "default", ">new", "<old")
    cluster.access["password"] = "new"
    outputs = [run("scale", "--shards", 2, "--yes", status=1)]
    cluster.kill(cluster.port + 1)
    outputs += [run("up", "--dir", cluster.directory, status=2), run("scale", "--shards", 2, "--yes", status=1)]
    for output in outputs:
        assert "Run `hashslot restart`" in output and "Waiting" not in output
    run("restart", "--requirepass", "new", "--yes")
    assert list_accepted(cluster, ":old", ":new") == [":new"]
    cluster.reboot()


def test_check_names_a_user_that_differs_and_no_setting_that_synchronous_nodes_ignore(cluster, tmp_path):
    cluster.start(*PAIR, "--dir", tmp_path / "data", "--user", "app on >a +@read", "--no-appendfsync-on-rewrite", "yes")
    assert "No problem found." in run("cluster", "check")
    cluster.execute(cluster.port, "ACL", "DELUSER", "app")
    assert re.search(r"these users differ between \S+ and the other nodes: app", " ".join(run("cluster", "check").split()))


def test_password_is_not_stored_with_a_masterauth_that_the_nodes_reject_and_both_can_be_repaired(cluster, tmp_path):
    cluster.start(*PAIR, "--dir", tmp_path / "data", "--masterauth", "old", password="old")
    call_all(cluster, "CONFIG", "SET", "requirepass", "new")
    cluster.access["password"] = "new"
    cluster.execute(cluster.port, "CLIENT", "KILL", "TYPE", "replica")
    stored = cluster.read_stored()
    assert "--setting masterauth=PASSWORD" in run("restart", "--requirepass", "new", "--yes", status=1)
    assert cluster.read_stored() == stored
    run("restart", "--requirepass", "new", "--masterauth", "new", "--yes")
    cluster.reboot()


def test_restart_that_refuses_a_setting_has_not_ended_the_rotation(cluster, tmp_path):
    cluster.start(*PAIR, "--dir", tmp_path / "data", "--user", "default on >old >new ~* &* +@all", password="old")
    stored = cluster.read_stored()
    run("restart", "--requirepass", "new", "--setting", "dbfilename=other.rdb", "--yes", status=1)
    assert cluster.read_stored() == stored
    assert list_accepted(cluster, ":old", ":new") == [":old", ":new"]


def test_original_line_does_not_revive_a_password_that_was_rotated_in_a_directory_of_0_6(cluster, tmp_path):
    cluster.start(*PAIR, "--dir", tmp_path / "data", password="old")
    manifest = json.loads(cluster.read_stored())
    del manifest["last_line"], manifest["protection"]
    cluster.directory.chmod(0o755)
    (cluster.directory / "cluster.json").write_text(json.dumps(manifest))
    assert "can then run no command" in run("restart", "--setting", "user=default on >old >new", "--dry-run")
    run("restart", "--requirepass", "new", "--yes")
    assert cluster.directory.stat().st_mode & 0o777 == 0o700
    cluster.access["password"] = "new"
    for line in ((), (*PAIR, "--requirepass", "old")):
        run("down")
        run("up", "--detach", "--dir", cluster.directory, *line)
        assert list_accepted(cluster, ":old", ":new") == [":new"]


def test_restart_repairs_a_masterauth_that_keeps_the_replica_from_syncing(cluster, tmp_path):
    cluster.start(*PAIR, "--dir", tmp_path / "data", "--masterauth", "old", password="old")
    call_all(cluster, "CONFIG", "SET", "masterauth", "wrong")
    cluster.execute(cluster.port, "CLIENT", "KILL", "TYPE", "replica")
    run("restart", "--masterauth", "old", "--yes")
    cluster.assert_complete()


def test_restart_starts_the_missing_nodes_for_which_a_synchronous_primary_waits(cluster, tmp_path):
    cluster.start(*PAIR, "--sync", "--dir", tmp_path / "data", "--appendfsync", "no", password="old")
    cluster.kill(cluster.port + 1)
    with client_of(cluster.port, password="old") as client:
        client.connection_pool.get_connection().send_command("SET", "unconfirmed", 1)
        run("restart", "--requirepass", "new", "--yes")
    assert list_accepted(cluster, ":old", ":new") == [":new"]


def start_with_own_certificates(cluster, tmp_path, auth_clients="no"):
    """Start `cluster` with its own authority. Return that, another authority, and a file that has both."""
    own, other = (create_certificates(tmp_path / name) for name in ("own", "other"))
    (both := tmp_path / "both.crt").write_text("".join((each.directory / "ca.crt").read_text() for each in (own, other)))
    options = own.build_server_options(cluster=True, auth_clients=auth_clients)
    access = own.build_client_options("node") | {"ssl_ca_certs": str(both)}
    cluster.start(*PAIR, *options, "--enable-debug-command", "yes", "--dir", tmp_path / "data", access=access)
    return own, other, both


def list_certificate_options(certificates):
    return ("--tls-cert-file", certificates.directory / "node.crt", "--tls-key-file", certificates.directory / "node.key")


def test_authority_changes_in_three_restarts(cluster, tmp_path):
    _, other, both = start_with_own_certificates(cluster, tmp_path)
    with cluster.keep_writing():
        for step in (("--tls-ca-cert-file", both), list_certificate_options(other), ("--tls-ca-cert-file", other.authority)):
            run("restart", *step, "--yes")
            assert json.loads(run("status", "--json"))[0]["health"] == "healthy"
    cluster.access |= other.build_client_options("node")
    run("restart", "--tls-auth-clients", "yes", "--yes")
    run("restart", "--tls-auth-clients", "no", "--yes")
    cluster.reboot()


def test_certificate_that_the_nodes_would_not_trust_is_refused(cluster, tmp_path):
    own, other, both = start_with_own_certificates(cluster, tmp_path)
    stored, pids = cluster.read_stored(), cluster.read_info("process_id")
    for options, reason in (
        (list_certificate_options(other), "would not trust their own certificate"),
        ((*list_certificate_options(other), "--tls-ca-cert-file", both), "would not trust each other"),
        ((*list_certificate_options(other), "--tls-ca-cert-file", other.authority), "would not trust each other"),
        (("--tls-cert-file", own.sign("expired", days=-1)), "has expired"),
    ):
        assert reason in run("restart", *options, "--yes", status=1)
    for name in ("node.crt", "node.key"):
        shutil.copy(other.directory / name, own.directory)
    shutil.copy(both, own.authority)
    assert "put the previous ones back" in run("restart", "--yes", status=1)
    assert (stored, pids) == (cluster.read_stored(), cluster.read_info("process_id"))


def has_expired_certificate(cluster, port):
    try:
        cluster.execute(port, "PING")
    except redis.RedisError as error:
        return "certificate has expired" in str(error)
    return False


@pytest.mark.parametrize("source", ["generated", "overwritten", "new file"])
def test_expired_certificate_is_named_and_renewed(cluster, tmp_path, source):
    if source == "generated":
        cluster.start(*PAIR, "--tls", "--enable-debug-command", "yes", "--dir", tmp_path / "data")
        own = CertificateSet(cluster.directory / "tls")
    else:
        own, _, _ = start_with_own_certificates(cluster, tmp_path, auth_clients="yes")
    certificate = own.directory / "node.crt"
    cluster.access |= own.build_client_options()
    if source != "generated":
        cluster.access["ssl_certfile"] = str(own.sign("client"))
    shutil.copy(own.sign("expired", days=-1, extensions=NAMES), certificate)
    for port in (cluster.port + 1, cluster.port):  # A node accepts an expired certificate only at its start.
        cluster.execute(port, "DEBUG", "RESTART")
        until(partial(has_expired_certificate, cluster, port), "restarted")
    assert "certificate has expired" in run("status", cluster.port, status=1)
    assert "certificate has expired" in run("scale", "--shards", 2, "--yes", status=1)
    options = ()
    if source != "generated":
        assert "has expired: renew it" in run("restart", "--yes", status=1)
        renewed = own.sign("renewed", extensions=NAMES)
        options = ("--tls-cert-file", renewed if source == "new file" else shutil.copy(renewed, certificate))
    run("restart", *options, "--yes")
    cluster.assert_complete()
    cluster.reboot()
