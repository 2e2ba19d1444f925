"""The tools reach the nodes with every certificate that `hashslot restart` installs."""

import json

import pytest

from hashslot.changes import tls_checks
from hashslot.client.options import TlsOptions
from hashslot.local.errors import LaunchError
from hashslot.node.runtime.configuration import read_config
from tests.hashslot.changes.clusters import run
from tests.support.certificates import create_certificates

pytestmark = pytest.mark.filterwarnings("ignore:subprocess .* is still running")
PAIR = ("--shards", 1, "--replicas", 1)


def assert_manageable(cluster):
    assert json.loads(run("status", "--json"))[0]["health"] == "healthy"
    assert run("cluster", "check", cluster.port, "--tls", *list_printed_files()).endswith("No problem found.\n")
    cluster.reboot()


def list_printed_files():
    return [f"--{name}={path}" for name, path in json.loads(run("status", "--json"))[0]["tls"].items()]


@pytest.mark.real
def test_authority_in_a_directory_is_trusted_beside_that_in_a_file(cluster, tmp_path):
    own, other = (create_certificates(tmp_path / name) for name in ("own", "other"))
    other.use_plain_authority()
    authorities = other.create_hashed_ca_directory(tmp_path / "cas")
    options = own.build_server_options(cluster=True)
    cluster.start(*PAIR, *options, "--dir", tmp_path / "data", access={"ssl_cert_reqs": "none"})
    run("restart", "--tls-ca-cert-dir", authorities, "--yes")
    run("restart", *other.build_server_options()[:4], "--yes")
    assert_manageable(cluster)


@pytest.mark.real
def test_client_certificate_of_the_nodes_is_presented(cluster, tmp_path):
    own = create_certificates(tmp_path / "own")
    server = own.sign("server", extensions="subjectAltName = IP:127.0.0.1\nextendedKeyUsage = serverAuth")
    client = own.sign("client", extensions="extendedKeyUsage = clientAuth")
    options = own.build_server_options(cluster=True, auth_clients="yes")
    cluster.start(*PAIR, *options, "--dir", tmp_path / "data", access=own.build_client_options("client"))
    pair = ("--tls-client-cert-file", client, "--tls-client-key-file", own.directory / "node.key")
    run("restart", "--tls-cert-file", server, *pair, "--yes")
    assert_manageable(cluster)
    own.write_encrypted_key(key := tmp_path / "client.key", "phrase")
    run("restart", "--tls-client-key-file", key, "--tls-client-key-file-pass", "phrase", "--yes")
    assert json.loads(run("status", "--json"))[0]["health"] == "healthy"
    cluster.reboot()


@pytest.mark.real
def test_status_opens_an_encrypted_key_of_a_cluster_with_the_tls_option(cluster, tmp_path):
    own = create_certificates(tmp_path / "own")
    own.write_encrypted_key(key := tmp_path / "node.key", "phrase")
    files = ("--tls-cert-file", own.directory / "node.crt", "--tls-key-file", key, "--tls-ca-cert-file", own.authority)
    options = ("--tls", *files, "--tls-key-file-pass", "phrase", "--tls-auth-clients", "yes")
    cluster.start(*PAIR, *options, "--dir", tmp_path / "data", access=own.build_client_options("node"))
    assert json.loads(run("status", "--json"))[0]["health"] == "healthy"


def test_settings_with_which_only_the_nodes_could_connect_are_refused(good, monkeypatch):
    settings = read_config(good.build_server_options(7000, auth_clients="yes", cluster=True))
    tls_checks.check_certificates(settings, ())
    without_certificate = TlsOptions({"cacert": good.authority}, "authority")
    monkeypatch.setattr(tls_checks, "build_client_options", lambda _: without_certificate)
    with pytest.raises(LaunchError, match="could not connect to nodes with these TLS settings"):
        tls_checks.check_certificates(settings, ())
