"""Runs redis-py's own TLS tests: every test that passes on redis-server must pass on hashslot.

They expect certificates in their source tree. One requires a newer version than we report and is skipped;
`tests/system/interop/test_tls_nodes.py` covers the same case.
"""

import shutil
from pathlib import Path

import pytest

from tests.support.certificates import create_certificates
from tests.support.processes.environments import ensure_sources
from tests.support.processes.ports import free_port
from tests.support.processes.servers import start
from tests.system.applications.redis_py_suite import PACKAGES, VERSION, require_redis_py_tests, run_suite

pytestmark = pytest.mark.real


def test_redis_py_tls_tests_that_pass_on_a_real_server_pass_on_hashslot(tmp_path: Path) -> None:
    require_redis_py_tests()
    python, fetched = ensure_sources(VERSION, PACKAGES)
    sources = tmp_path / "redis-py"
    shutil.copytree(fetched, sources)
    certificates = create_certificates(sources / "dockers" / "standalone" / "tls")
    hosts = "subjectAltName = DNS:localhost, IP:127.0.0.1"
    for name, subject in (("redis", "/CN=localhost"), ("client", "/CN=client"), ("test_user", "/CN=test_user")):
        certificates.sign(name, subject, extensions=hosts)
        shutil.copy(certificates.directory / "node.key", certificates.directory / f"{name}.key")
    found = []
    for kind in ("redis8", "hashslot"):
        port = free_port()
        options = [*certificates.build_server_options(port, auth_clients="optional"), "--tls-auth-clients-user", "CN"]
        with start(kind, tmp_path, *options) as server:
            urls = (f"--redis-url=redis://127.0.0.1:{server.port}/0", f"--redis-ssl-url=rediss://localhost:{port}")
            found.append(run_suite(python, sources, "test_ssl.py test_asyncio/test_ssl.py -k TestSSL", *urls))
    theirs, ours = found
    passed = {name for name, result in theirs.items() if result == "PASSED"}
    assert {name: result for name, result in ours.items() if name in passed and result != "PASSED"} == {}
    assert len(passed) > 10 and "tests/test_ssl.py::TestSSL::test_ssl_connection" in passed
