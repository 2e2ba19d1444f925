"""The replies that `check_any_system.py` expects are Redis's, and both engines give them in an 8-bit locale."""

import os
import subprocess
import sys

import pytest

from hashslot.node.native.choice import NATIVE
from tests.support.processes.servers import start
from tests.support.tools import require_tool, skip_or_fail
from tests.system.packaging.check_any_system import find_wrong_replies, run_node

pytestmark = [pytest.mark.real, pytest.mark.skipif(sys.platform != "linux", reason="needs the locales of glibc")]

LOCALE = "en_US.ISO-8859-1"


@pytest.fixture(scope="module")
def locale_directory(tmp_path_factory):
    """Return a directory that holds the compiled `LOCALE`."""
    directory = tmp_path_factory.mktemp("locales")
    if not os.path.exists("/usr/share/i18n/locales/en_US"):
        skip_or_fail("the definitions of locales are missing: apt-get install locales")
    subprocess.run(
        [require_tool("localedef", "libc-bin"), "-i", "en_US", "-f", "ISO-8859-1", directory / LOCALE], check=True
    )
    return directory


def test_expected_replies_are_those_of_redis(tmp_path, monkeypatch):
    monkeypatch.setenv("LC_ALL", "C")  # Redis sorts strings by its locale.
    with start("redis8", tmp_path) as server:
        assert find_wrong_replies(server.port) == []


@pytest.mark.parametrize("engine", ["native", "python"] if NATIVE else ["python"])
def test_replies_are_the_same_in_an_8_bit_locale(engine, locale_directory, tmp_path, monkeypatch):
    monkeypatch.setenv("LOCPATH", str(locale_directory))
    monkeypatch.setenv("LC_ALL", LOCALE)
    monkeypatch.setenv("HASHSLOT_NATIVE", "1" if engine == "native" else "0")
    probe = [sys.executable, "-c", "import locale; print(locale.getencoding())"]
    assert subprocess.check_output(probe, text=True) == "ISO-8859-1\n"
    with run_node(tmp_path) as client:
        server = client.info("server")
        assert server["engine"] == engine
        assert find_wrong_replies(server["tcp_port"]) == []
