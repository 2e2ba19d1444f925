"""What deploy/rotate_password does to .env, with a stand-in for Docker."""

import os
import subprocess

import pytest

from tests.support.tools import ROOT

pytestmark = pytest.mark.real
URL = "REDIS_URL=redis://:${HASHSLOT_PASSWORD}@node-0:7000\n"
VARIABLES = f"HASHSLOT_PASSWORD=old\n{URL}HASHSLOT_NEW_PASSWORD='n&w \\1 $x'\n"


def finish(directory, failing_call="none", script=""):
    """Run `finish` in `directory`, where Docker logs its arguments, and fails if they contain `failing_call`.

    Docker runs the shell commands in `script` first.
    """
    (directory / ".env").write_text(VARIABLES)
    docker = directory / "docker"
    docker.write_text(
        f'#!/bin/sh\necho "$*" >>calls\n{script}\ncase "$*" in *config*) echo node-0 ;; *{failing_call}*) exit 1 ;; esac\n'
    )
    docker.chmod(0o755)
    environ = {"PATH": f"{directory}:{os.environ['PATH']}"}
    command = [ROOT / "deploy" / "rotate_password", "finish"]
    return subprocess.run(command, cwd=directory, env=environ, capture_output=True, text=True, check=False)


def test_password_stays_above_the_lines_that_refer_to_it(tmp_path):
    assert finish(tmp_path).returncode == 0
    assert (tmp_path / ".env").read_text() == f"HASHSLOT_PASSWORD='n&w \\1 $x'\n{URL}"


def test_node_with_its_own_users_is_not_replaced(tmp_path):
    assert "its own default user" in finish(tmp_path, "own_users").stderr
    assert "--no-build node-0" not in (tmp_path / "calls").read_text()
    assert (tmp_path / ".env").read_text() == VARIABLES


@pytest.mark.parametrize(("check", "status"), [("touch loaded", 0), ("exit 1", 1)])
def test_unhealthy_node_ends_the_rotation_only_if_its_own_check_gives_up(check, status, tmp_path):
    script = f'case "$*" in *"healthcheck.py --wait") {check} ;; *" up "*) [ -e loaded ] || exit 1 ;; esac'
    result = finish(tmp_path, script=script)
    assert result.returncode == status and ("correct the cause" in result.stderr) == bool(status)
