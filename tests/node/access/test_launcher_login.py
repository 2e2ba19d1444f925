"""Only the content of the secret file logs in as the launcher, and no other login can read it."""

import pytest

from hashslot.node.access.launcher_login import CONTROL_USER, is_launcher_login
from tests.support.harness import Harness


@pytest.mark.parametrize(
    ("secret", "user", "password", "is_accepted"),
    [
        (b"secret", CONTROL_USER, b"secret", True),
        (b"secret", CONTROL_USER, b"secre", False),
        (b"secret", "default", b"secret", False),
        (b"", CONTROL_USER, b"", False),
        (None, CONTROL_USER, b"", False),
    ],
)
def test_login_needs_the_launchers_name_and_a_stored_secret(secret, user, password, is_accepted, tmp_path):
    path = tmp_path / "secret"
    if secret is not None:
        path.write_bytes(secret)
    assert is_launcher_login(str(path), user.encode(), password) == is_accepted


@pytest.mark.parametrize("is_in_file", [True, False], ids=["file", "user that stands in for the file"])
@pytest.mark.parametrize("masteruser", [CONTROL_USER, "changed"])
def test_config_get_shows_the_secret_only_to_its_own_login(is_in_file, masteruser, tmp_path):
    (path := tmp_path / "secret").write_text("s3cret")
    settings = {"masteruser": masteruser, "masterauth": "s3cret", "launcher-secret-file": str(path) if is_in_file else ""}
    redis = Harness(settings=settings)
    if not is_in_file:
        redis.run("ACL", "SETUSER", CONTROL_USER, "on", ">s3cret", "+@all")
    for pattern in ("*", "masterauth", "MasterAuth", "primaryauth", "*auth"):
        reply = redis.wire("CONFIG", "GET", pattern)
        assert b"(redacted)" in reply and b"s3cret" not in reply
    assert redis.node.config.masterauth == "s3cret"
    redis.run("AUTH", CONTROL_USER, "s3cret")
    assert b"s3cret" in redis.wire("CONFIG", "GET", "masterauth")


def test_config_get_shows_a_masterauth_that_the_user_has_chosen():
    redis = Harness(settings={"masteruser": "node", "masterauth": "chosen"})
    assert b"chosen" in redis.wire("CONFIG", "GET", "masterauth")
