"""Which containers do not start, because they would lack their password or TLS."""

import pytest

from deploy.image import access, hashslot_program, redis_server
from deploy.image.variables import NO_PASSWORD, REUSE_PASSWORD, ContainerConfigError
from hashslot.node.runtime.configuration import read_config

WAIVER = {NO_PASSWORD: "yes"}


def start_member(volume, *options, **environ):
    access.protect_member(read_config(options), volume, environ)


def test_member_that_has_had_a_password_starts_without_one_only_if_told_to(tmp_path):
    tmp_path.chmod(0o777)
    start_member(tmp_path, "--requirepass", "secret")
    assert tmp_path.stat().st_mode & 0o777 == 0o700
    with pytest.raises(ContainerConfigError, match=f"HASHSLOT_PASSWORD.*{NO_PASSWORD}=yes"):
        start_member(tmp_path)
    with pytest.raises(ContainerConfigError, match="contradicts"):
        start_member(tmp_path, "--requirepass", "secret", **WAIVER)
    start_member(tmp_path, **WAIVER)
    start_member(tmp_path)


@pytest.mark.parametrize("name", ["nodes.conf", "dump.rdb"])
@pytest.mark.parametrize("remedy", [(("--requirepass", "secret"), {}), ((), WAIVER)])
def test_volume_with_data_but_without_its_protection_file_starts_open_only_if_told_to(tmp_path, name, remedy):
    (tmp_path / name).write_bytes(b"data")
    for _ in range(2):
        with pytest.raises(ContainerConfigError, match=f"has data.*HASHSLOT_PASSWORD.*{NO_PASSWORD}=yes once"):
            start_member(tmp_path)
    options, variables = remedy
    start_member(tmp_path, *options, **variables)
    start_member(tmp_path, *options)


def test_member_returns_to_a_replaced_password_only_if_told_to(tmp_path):
    for password in ("old", "new", "new"):
        start_member(tmp_path, "--requirepass", password)
    with pytest.raises(ContainerConfigError, match=f"has been revoked.*{REUSE_PASSWORD}=yes"):
        start_member(tmp_path, "--requirepass", "old")
    start_member(tmp_path, "--requirepass", "old", **{REUSE_PASSWORD: "yes"})
    start_member(tmp_path, "--requirepass", "old")


def test_member_refuses_the_password_that_a_rotation_has_revoked_but_takes_a_new_one(tmp_path):
    for options in (("--requirepass", "old"), ("--user", "default on >old >new +@all"), ("--requirepass", "new")):
        start_member(tmp_path, *options)
    with pytest.raises(ContainerConfigError, match="has been revoked"):
        start_member(tmp_path, "--requirepass", "old")
    with pytest.raises(ContainerConfigError, match="has been revoked"):
        start_member(tmp_path, "--user", "default on >old >new +@all")
    start_member(tmp_path, "--requirepass", "newest")


@pytest.mark.parametrize("environ", [{"HASHSLOT_ADDRESS": "192.0.2.7"}, {"KUBERNETES_SERVICE_HOST": "192.0.2.1"}])
def test_member_serves_other_machines_only_with_a_password_or_a_waiver(tmp_path, environ):
    with pytest.raises(ContainerConfigError, match="Other machines"):
        start_member(tmp_path, **environ)
    start_member(tmp_path, **environ, **WAIVER)
    start_member(tmp_path, "--requirepass", "secret", **environ)


def test_whole_cluster_serves_an_external_address_only_with_a_password_or_a_waiver():
    environ = {"HASHSLOT_ADDRESS": "192.0.2.7"}
    with pytest.raises(ContainerConfigError, match="Other machines"):
        access.protect_whole_cluster(["--nodes", "3"], environ)
    access.protect_whole_cluster(["--nodes", "3"], environ | WAIVER)
    access.protect_whole_cluster(["--nodes", "3", "--requirepass", "secret"], environ)


@pytest.fixture(params=["redis-server", "up", "node"])
def check(request):
    """A function that checks the protection of each program of the image."""

    def check(options, environ, mounts=()):
        if request.param == "redis-server":
            redis_server.check_protection(read_config(options), options, environ, mounts)
        else:
            hashslot_program.check_protection([request.param, *options], environ, mounts)

    return check


@pytest.mark.parametrize(
    "name",
    ["REDIS_PASSWORD", "VALKEY_PASSWORD", "REDIS_HOST_PASSWORD", "HASHSLOT_AUTH", "VALKEY_ACLFILE", "HASHSLOT_ACL_FILE"],
)
def test_server_that_ignores_a_variable_does_not_start_open(check, name):
    with pytest.raises(ContainerConfigError, match=f"{name} is IGNORED"):
        check([], {name: "secret"})
    check([], {name: "secret"} | WAIVER)
    check(["--requirepass", "other"], {name: "secret"})


def test_server_that_ignores_a_mounted_aclfile_does_not_start_open(check, tmp_path):
    (file := tmp_path / "users.acl").write_text("user default on >secret ~* +@all\n")
    with pytest.raises(ContainerConfigError, match="--aclfile"):
        check([], {}, [file])
    check(["--aclfile", str(file)], {}, [file])


@pytest.mark.parametrize("name", ["HASHSLOT_TLS", "REDIS_TLS_ENABLED", "VALKEY_TLS_ENABLED"])
def test_server_that_ignores_tls_does_not_start(check, name):
    with pytest.raises(ContainerConfigError, match="without TLS"):
        check(["--requirepass", "secret"], {name: "yes"})
    check([], {name: "no"})


@pytest.mark.parametrize("name", ["REDIS_ARGS", "REDIS_EXTRA_FLAGS", "VALKEY_EXTRA_FLAGS"])
def test_server_that_ignores_options_for_users_or_tls_does_not_start(check, name):
    for options in ("--aclfile /users.acl", "--user default on >secret +@all", "--tls-port 6380"):
        with pytest.raises(ContainerConfigError, match=name):
            check([], {name: options})
    check([], {name: "--maxmemory 1gb --tls-port 0"})


def test_switches_about_the_password_are_not_taken_for_one(check):
    check([], {NO_PASSWORD: "no", REUSE_PASSWORD: "yes"})


def test_empty_valkey_password_is_reported():
    assert "VALKEY_PASSWORD is empty" in redis_server.list_warnings(read_config([]), {"VALKEY_PASSWORD": ""})[0]
