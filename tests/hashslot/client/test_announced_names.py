"""The tools accept a node's certificate for its address or for the host name that it announces, and name any other cause."""

import pytest
from click.testing import CliRunner

from hashslot.cli.main import main
from tests.support.certificates import create_certificates
from tests.support.processes.polling import until
from tests.support.processes.up import UpProcess

pytestmark = pytest.mark.real
SHORT_RUN = ("steady", "warmup=100", "after=300", "keys=50", "rate=200", "--yes")


class NamedCluster:
    """Three primaries that announce the host name localhost."""

    def __init__(self, up, certificates):
        self.up, self.certificates = up, certificates
        self.url = f"rediss://localhost:{up.port}?ssl_ca_certs={certificates.authority}"

    def install(self, *names):
        """Give each node a certificate that is valid only for its entry in `names`."""
        for port, name in zip(self.up.ports, names, strict=True):
            certificate = self.certificates.sign(str(port), extensions=f"subjectAltName = {name}")
            with self.up.connect(port, ssl=True, ssl_cert_reqs="none") as client:
                client.config_set("tls-cert-file", str(certificate))


@pytest.fixture(scope="module")
def named(tmp_path_factory):
    certificates = create_certificates(tmp_path_factory.mktemp("named"))
    names = ("--cluster-announce-hostname", "localhost", "--cluster-preferred-endpoint-type", "hostname")
    with UpProcess(*certificates.build_server_options(cluster=True), *names, "--replicas", "0", nodes=3) as up:
        with up.connect(ssl=True, ssl_cert_reqs="none") as client:
            until(lambda: all(node["hostname"] for node in client.cluster("NODES").values()), "announced")
        yield NamedCluster(up, certificates)


def run(*arguments, status=0):
    result = CliRunner().invoke(main, list(arguments), catch_exceptions=False)
    assert result.exit_code == status, result.output
    return result.output


@pytest.mark.parametrize("last", ["DNS:localhost", "IP:127.0.0.1"])
def test_certificate_for_the_announced_name_or_the_address_is_accepted(named, last):
    named.install("DNS:localhost", "DNS:localhost", last)
    assert "No problem found." in run("cluster", "check", named.url)
    assert "errors" in run("experiment", *SHORT_RUN, f"cluster={named.url}")
    run("cli", named.url, "SET", "key", "value")
    run("plan", named.url, "--for", "100ms")


def test_console_reaches_all_nodes_by_their_announced_names(named, tmp_path, monkeypatch):
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path))  # The host names of a listed cluster are not checked.
    named.install("DNS:localhost", "DNS:localhost", "DNS:localhost")
    run("cli", named.url, "--scan")


def test_certificate_for_another_name_is_given_as_the_cause(named):
    named.install("DNS:localhost", "DNS:localhost", "DNS:other.example")
    cause = "TLS: its certificate is for other host names"
    report = run("cluster", "check", named.url, status=1)
    assert cause in report and "Start " not in report
    assert cause in run("experiment", *SHORT_RUN, f"cluster={named.url}", status=2)
