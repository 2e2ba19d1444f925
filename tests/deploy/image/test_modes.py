"""The program that a container runs for each form of command, and the variables that it reports as ignored."""

import shlex

import pytest

from deploy.image.modes import Mode, choose_mode, find_option
from deploy.image.variables import ContainerConfigError, Variables, describe_ignored_variables

NODES = {"REDIS_NODES": "a b c"}


@pytest.mark.parametrize(
    ("command", "environ", "mode", "arguments"),
    [
        ("", {}, Mode.WHOLE_CLUSTER, ""),
        ("", {"REDIS_PASSWORD": "x", "REDIS_CLUSTER_CREATOR": "yes", "REDIS_NODES": ""}, Mode.WHOLE_CLUSTER, ""),
        ("--appendonly yes --port 6379", {}, Mode.WHOLE_CLUSTER, "--appendonly yes --port 6379"),
        ("redis-cluster 0.0.0.0", {}, Mode.WHOLE_CLUSTER, ""),
        ("--cluster-enabled yes", {}, Mode.SERVER, "--cluster-enabled yes"),
        ("'--replicaof a 6379'", {}, Mode.SERVER, "'--replicaof a 6379'"),
        ("redis-server", NODES, Mode.SERVER, ""),
        ("/usr/local/bin/redis-server --save ''", {}, Mode.SERVER, "--save ''"),
        ("/etc/redis.conf --port 1", {}, Mode.SERVER, "/etc/redis.conf --port 1"),
        ("--cluster-enabled yes", {"HASHSLOT_MEMBERS": "a:1", **NODES}, Mode.MEMBER, "--cluster-enabled yes"),
        ("", NODES, Mode.BITNAMI_NODE, ""),
        ("", {"REDIS_NODES_FILE": "/nodes"}, Mode.BITNAMI_NODE, ""),
        ("/opt/bitnami/scripts/redis-cluster/run.sh --hz 5", NODES, Mode.BITNAMI_NODE, "--hz 5"),
        ("sh -c 'redis-server'", NODES, Mode.PROGRAM, "sh -c 'redis-server'"),
        ("cluster check", NODES, Mode.SUBCOMMAND, "cluster check"),
        ("hashslot status", {}, Mode.SUBCOMMAND, "status"),
        ("--version", NODES, Mode.SUBCOMMAND, "--version"),
    ],
)
def test_command_and_variables_choose_the_mode(command, environ, mode, arguments):
    assert choose_mode(shlex.split(command), Variables(environ), "sh".__eq__) == (mode, shlex.split(arguments))


@pytest.mark.parametrize("arguments", [["--dir", "/b"], ["--DIR /b"], ["--dir=/b"], ["--dir", "/a", "--dir", "/b"]])
def test_last_value_of_an_option_is_found_in_each_spelling(arguments):
    assert find_option([*arguments, "--directory", "x"], "dir") == "/b"


def test_variable_is_taken_from_its_file_without_the_line_end(tmp_path):
    (tmp_path / "secret").write_bytes(b"\xef\xbb\xbfs3 cret \r\n")
    variables = Variables({"A": "other", "A_FILE": str(tmp_path / "secret"), "B_FILE": str(tmp_path / "missing")})
    assert variables.take("A") == "s3 cret " and not variables.has("A")
    with pytest.raises(ContainerConfigError, match="B_FILE: cannot read"):
        variables.take("B")


@pytest.mark.parametrize(
    "name", ["REDIS_PASSWORD", "REDIS_PASSWORD_FILE", "REDIS_ARGS", "REDIS_EXTRA_FLAGS", "PASSWORD", "HASHSLOT_PASSWORD"]
)
def test_password_is_reported_unless_the_server_requires_it(name, tmp_path):
    (tmp_path / "file").write_text("s3cret\n")
    value = str(tmp_path / "file") if "FILE" in name else "s3cret" if "PASSWORD" in name else "--requirepass s3cret"
    for required in ("", "another", "s3cret"):
        text = "\n".join(describe_ignored_variables({name: value}, [required]))
        assert (f"The password in {name} is IGNORED" in text) == (required != "s3cret")
        assert "s3cret" not in text


def test_only_set_variables_of_the_other_images_are_named():
    environ = {"SENTINEL": "true", "REDIS_PORT_NUMBER": "1", "IP": "", "REDIS_PASSWORD": "", "REDIS_URL": "x", "TZ": "UTC"}
    (warning,) = describe_ignored_variables(environ, [""])
    assert warning.endswith(": SENTINEL, REDIS_PORT_NUMBER.")
