"""Which starts of a stored cluster are refused because of its logins, and who can read its directory."""

import json

import pytest
from click.testing import CliRunner

from hashslot.cli.main import main
from hashslot.local.errors import LaunchError
from hashslot.local.launching.cluster_setup import ClusterSetup
from hashslot.local.launching.launch_options import LaunchOptions
from tests.support.processes.ports import find_free_port_range

pytestmark = pytest.mark.real


@pytest.fixture
def prepare(tmp_path):
    """A function that does what `up --dir` does before it starts a node, and returns the nodes' settings."""
    port = find_free_port_range(1)

    def prepare(*options, **launch):
        setup = ClusterSetup(LaunchOptions(directory=tmp_path, nodes=1, port=port, options=list(options), **launch))
        try:
            setup.prepare()
        finally:
            setup.lock.close()
        return setup.settings

    return prepare


@pytest.mark.parametrize("is_from_0_7", [False, True])
@pytest.mark.parametrize("options", [("--requirepass", ""), ("--user", "default on nopass +@all")])
def test_options_that_would_open_a_cluster_are_refused(prepare, tmp_path, options, is_from_0_7):
    prepare("--requirepass", "secret")
    if is_from_0_7:
        manifest = json.loads((tmp_path / "cluster.json").read_text())
        del manifest["protection"]
        (tmp_path / "cluster.json").write_text(json.dumps(manifest))
    with pytest.raises(LaunchError, match="--no-password"):
        prepare(*options)
    assert prepare().requirepass == "secret"


@pytest.mark.parametrize("name", ["HASHSLOT_AUTH", "HASHSLOT_PASSWORD"])
def test_password_in_the_environment_starts_no_open_cluster(prepare, tmp_path, name):
    result = CliRunner().invoke(main, ["up", "--detach", "--dir", str(tmp_path), "--port", "0"], env={name: "s3cret"})
    assert result.exit_code == 2 and f"{name} is set" in result.output and "s3cret" not in result.output
    assert not prepare(password_variable=name, no_password=True).requirepass
    assert prepare("--requirepass", "other", password_variable=name).requirepass == "other"


def test_error_in_a_user_names_its_cause_and_no_password(prepare):
    with pytest.raises(LaunchError, match="Unbalanced quotes") as error:
        prepare("--user", "bob on >it's hunter2 ~* +@all")
    assert "hunter2" not in str(error.value)


def test_emptied_aclfile_is_refused(prepare, tmp_path_factory):
    (file := tmp_path_factory.mktemp("acl") / "users.acl").write_text("user default on >secret ~* &* +@all\n")
    prepare("--aclfile", str(file))
    file.write_text("")
    with pytest.raises(LaunchError, match="would let anyone in"):
        prepare()


def test_empty_password_of_a_new_persistent_cluster_is_refused(prepare):
    with pytest.raises(LaunchError, match="--no-password"):
        prepare("--requirepass", "")


def test_replaced_password_returns_only_with_the_option(prepare):
    for password in ("secret", "secert"):
        assert prepare("--requirepass", password).requirepass == password
    with pytest.raises(LaunchError, match="--reuse-password"):
        prepare("--requirepass", "secret")
    assert prepare().requirepass == "secert"
    for is_given in (True, False):
        assert prepare("--requirepass", "secret", reuse_password=is_given).requirepass == "secret"


def test_open_cluster_can_get_its_former_password_back(prepare):
    prepare("--requirepass", "secret")
    prepare("--requirepass", "", no_password=True)
    assert prepare("--requirepass", "secret").requirepass == "secret"


def test_replaced_password_stays_revoked_after_a_time_without_one(prepare):
    for password in ("first", "second"):
        prepare("--requirepass", password)
    prepare("--requirepass", "", no_password=True)
    with pytest.raises(LaunchError, match="revoked"):
        prepare("--requirepass", "first")
    prepare("--requirepass", "third")
    with pytest.raises(LaunchError, match="revoked"):
        prepare("--requirepass", "second")


def test_refusal_of_a_revoked_password_names_the_aclfile_that_has_it(prepare, tmp_path_factory):
    file = tmp_path_factory.mktemp("acl") / "users.acl"
    for password in ("old", "new"):
        file.write_text(f"user default on >{password} ~* &* +@all\n")
        prepare("--aclfile", str(file))
    file.write_text("user default on >old ~* &* +@all\n")
    with pytest.raises(LaunchError, match=r"or a new one, in .*users\.acl"):
        prepare()


@pytest.mark.parametrize("remedy", [("--requirepass", "secret"), ("--protected-mode", "no")])
def test_other_machines_are_served_only_with_a_password_or_a_waiver(prepare, remedy):
    prepare()
    with pytest.raises(LaunchError, match=remedy[0]):
        prepare(bind="0.0.0.0")
    prepare(*remedy, bind="0.0.0.0")


def test_each_start_keeps_other_users_out_and_only_the_first_the_group(prepare, tmp_path):
    for expected in (0o700, 0o750):
        tmp_path.chmod(0o755)
        prepare()
        assert tmp_path.stat().st_mode & 0o777 == expected


def test_start_without_the_manifest_says_how_to_reach_the_data(prepare, tmp_path):
    prepare("--requirepass", "secret")
    (tmp_path / "cluster.json").unlink()
    with pytest.raises(LaunchError, match=r"no cluster\.json.*Restore that file.*hashslot node --dir"):
        prepare("--requirepass", "secret")
