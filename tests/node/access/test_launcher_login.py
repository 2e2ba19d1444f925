"""Only the content of the secret file logs in as the launcher."""

from __future__ import annotations

import pytest

from hashslot.node.access.launcher_login import CONTROL_USER, is_launcher_login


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
