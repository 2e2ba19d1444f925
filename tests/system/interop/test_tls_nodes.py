"""TLS on one or two nodes, compared with real servers."""

import asyncio
import random
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis
from click.testing import CliRunner
from redis.backoff import NoBackoff
from redis.retry import Retry

from hashslot.cli.main import main
from hashslot.node.net.transport import handshakes
from hashslot.node.net.transport.encryption import TlsSession
from hashslot.node.net.transport.handshakes import HandshakeTracker
from tests.support.certificates import CertificateSet, create_certificates
from tests.support.processes.ports import free_port
from tests.support.processes.servers import ServerProcess, start

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory, good: CertificateSet) -> Iterator[tuple[ServerProcess, int]]:
    """A cluster node whose TLS port requires client certificates, and that port."""
    port = free_port()
    options = [*good.build_server_options(port, auth_clients="yes"), "--cluster-enabled", "yes"]
    with start("hashslot", tmp_path_factory.mktemp("served"), *options) as node:
        yield node, port


@pytest.mark.parametrize("kind", ["hashslot", "redis", "redis8", "valkey"])
def test_client_can_send_large_values_and_pipelines_over_tls(kind: str, tmp_path: Path, good: CertificateSet) -> None:
    port = free_port()
    with (
        start(kind, tmp_path, *good.build_server_options(port)) as node,
        node.connect(port=port, **good.build_client_options()) as client,
    ):
        assert client.set("k", b"x" * 300_000) and client.get("k") == b"x" * 300_000
        pipeline = client.pipeline(transaction=False)
        for number in range(5000):
            pipeline.set(f"k{number}", number)
            pipeline.get(f"k{number}")
        assert pipeline.execute()[1::2] == [b"%d" % number for number in range(5000)]


def test_idle_connections_keep_little_and_count_as_client_memory(tmp_path: Path, good: CertificateSet) -> None:
    port, value, count = free_port(), b"x" * 300_000, 100
    with start("hashslot", tmp_path, *good.build_server_options(port)) as node, ExitStack() as held:
        before = node.client.info("memory")["used_memory_rss"]
        for _ in range(count):
            client = held.enter_context(node.connect(port=port, **good.build_client_options()))
            assert client.set("k", value) and client.get("k") == value
        assert node.client.info("memory")["used_memory_rss"] - before < count * 100_000
        assert int(client.client_info()["tot-mem"]) >= int(node.client.client_info()["tot-mem"]) + 16_000


def test_invalid_input_of_one_client_does_not_disturb_another(tmp_path: Path, good: CertificateSet) -> None:
    """All connections pass their ciphertext through the same buffers."""
    port, context = free_port(), ssl.create_default_context(cafile=good.authority)
    with (
        start("hashslot", tmp_path, *good.build_server_options(port)) as node,
        node.connect(port=port, retry=Retry(NoBackoff(), 0), **good.build_client_options()) as client,
    ):
        client_id = client.client_id()
        context.check_hostname = False
        for valid_requests in (0, 1, 3):
            session = TlsSession(context, server_side=False)
            with socket.create_connection(("127.0.0.1", port), 20) as plain:
                reply = session.decrypt(b"")
                while not session.ready:
                    plain.sendall(session.take_pending_output())
                    session.decrypt(plain.recv(1 << 16))
                plain.sendall(session.encrypt(b"PING\r\n"))
                while not reply:
                    reply = session.decrypt(plain.recv(1 << 16))
                requests = [session.encrypt(b"PING\r\n") for _ in range(valid_requests)]
                plain.sendall(b"".join(requests) + b"\x17\3\3\0\x20" + bytes(1000))
                with suppress(ConnectionError):
                    while plain.recv(1 << 16):
                        pass
            assert client.client_id() == client_id


def test_slow_reader_gets_all_data_and_a_clean_tls_shutdown(tmp_path: Path, good: CertificateSet) -> None:
    port, value = free_port(), random.Random(7).randbytes(1_000_003)
    context = ssl.create_default_context(cafile=good.authority)
    with start("hashslot", tmp_path, *good.build_server_options(port)) as node, ExitStack() as held:
        node.client.set("k", value)
        plain = held.enter_context(socket.create_connection(("127.0.0.1", port), 20))
        client = held.enter_context(context.wrap_socket(plain, server_hostname="127.0.0.1", suppress_ragged_eofs=False))
        client.sendall(b"GET k\r\n" * 40 + b"SET long " + b"x" * 40_000 + b"\r\nQUIT\r\n")
        node.until(lambda: any(int(one["omem"]) for one in node.client.client_list()), "with much unsent")
        got = bytearray()
        while piece := client.recv(1 << 16):
            got += piece
        assert bytes(got) == (b"$%d\r\n%b\r\n" % (len(value), value)) * 40 + b"+OK\r\n+OK\r\n"
        assert node.client.strlen("long") == 40_000


def test_client_that_stops_reading_is_closed_at_its_output_limit(tmp_path: Path, good: CertificateSet) -> None:
    port, context = free_port(), ssl.create_default_context(cafile=good.authority)
    with start("hashslot", tmp_path, *good.build_server_options(port)) as node, socket.socket() as plain:
        node.client.config_set("client-output-buffer-limit", "normal 1mb 0 0")
        node.client.set("k", b"x" * 50_000)  # Below the high-water mark, so that the socket fills up without passing it.
        plain.connect(("127.0.0.1", port))
        with context.wrap_socket(plain, server_hostname="127.0.0.1") as client:
            for _ in range(1000):
                if node.client.info("stats")["client_output_buffer_limit_disconnections"]:
                    return
                with suppress(OSError):
                    client.sendall(b"GET k\r\n")
        pytest.fail("the client is still connected with 50 MB of replies")


@pytest.mark.parametrize("kind", ["hashslot", "redis"])
def test_replication_works_with_a_certificate_for_servers_only(kind: str, tmp_path: Path, good: CertificateSet) -> None:
    port, certificate = free_port(), good.sign(f"servers-{kind}", extensions="extendedKeyUsage = serverAuth")
    options = [*good.build_server_options(), "--tls-replication", "yes", "--tls-cert-file", str(certificate)]
    options += "--tls-ciphersuites", "TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256:TLS_AES_128_GCM_SHA256"
    with start(kind, tmp_path, *options, "--tls-port", str(port), "--repl-diskless-sync-delay", "0") as primary:
        primary.client.set("k", "v")
        with start(kind, tmp_path, *options, "--replicaof", f"127.0.0.1 {port}") as replica:
            replica.until_in_sync()
            assert replica.client.get("k") == b"v"


@pytest.mark.parametrize(("primary", "replica"), [("hashslot", "hashslot"), ("hashslot", "redis"), ("redis", "hashslot")])
def test_replication_works_over_tls(primary: str, replica: str, tmp_path: Path, good: CertificateSet) -> None:
    port = free_port()
    options = [*good.build_server_options(auth_clients="yes"), "--tls-replication", "yes", "--repl-diskless-sync-delay", "0"]
    with start(primary, tmp_path, *options, "--tls-port", str(port)) as one:
        one.client.set("before", b"x" * 3_000_000)
        with start(replica, tmp_path, *options, "--replicaof", f"127.0.0.1 {port}") as other:
            other.until_in_sync()
            one.client.set("after", 1)
            assert one.client.wait(1, 10_000) == 1
            assert other.client.strlen("before") == 3_000_000 and other.client.get("after") == b"1"


def test_certificates_can_be_replaced_without_dropping_clients(tmp_path: Path, good: CertificateSet) -> None:
    port, renewed = free_port(), create_certificates(tmp_path / "renewed")
    with (
        start("hashslot", tmp_path, *good.build_server_options(port)) as node,
        node.connect(port=port, **good.build_client_options()) as old,
    ):
        assert old.set("k", 1)
        files = {"tls-cert-file": "node.crt", "tls-key-file": "node.key", "tls-ca-cert-file": "ca.crt"}
        with pytest.raises(redis.ResponseError, match=f"tls-key-file {good.directory}/node.key does not match"):
            node.client.config_set("tls-cert-file", str(renewed.directory / "node.crt"))
        assert node.client.config_get("tls-cert-file") == {"tls-cert-file": str(good.directory / "node.crt")}
        words = [word for name, file in files.items() for word in (name, str(renewed.directory / file))]
        node.client.execute_command("CONFIG", "SET", *words)
        with node.connect(port=port, **renewed.build_client_options()) as new:
            assert new.client_id() > old.client_id() and old.get("k") == b"1"
        with node.connect(port=port, retry=Retry(NoBackoff(), 0), **good.build_client_options()) as late:
            assert "CERTIFICATE_VERIFY_FAILED" in str(try_ping(late))
        node.client.config_set("port", 0)  # The TLS port keeps serving.
        assert old.get("k") == b"1"


def test_changed_certificate_files_are_reloaded(tmp_path: Path) -> None:
    port, own = free_port(), create_certificates(tmp_path / "papers")
    with start("hashslot", tmp_path, *own.build_server_options(port), "--tls-auto-reload-interval", "1") as node:
        before = (own.directory / "ca.crt").read_bytes()
        renewed = create_certificates(tmp_path / "renewed")
        for file in ("node.key", "node.crt", "ca.crt"):
            (own.directory / file).write_bytes((renewed.directory / file).read_bytes())
        assert (own.directory / "ca.crt").read_bytes() != before

        def is_new() -> bool:
            with node.connect(port=port, **own.build_client_options()) as client:
                return bool(client.ping())

        node.until(is_new, "shown the new certificate")


@pytest.mark.parametrize(
    ("auth_clients", "tries"),
    [
        ("yes", {"node": "", "": "did not return a certificate", "old": "certificate has expired"}),
        ("optional", {"": "", "old": "certificate has expired", "stranger": "must be signed by a CA"}),
        ("no", {"": "", "old": ""}),
    ],
)
def test_client_certificates_are_accepted_as_by_redis(
    tmp_path: Path, good: CertificateSet, auth_clients: str, tries: dict[str, str]
) -> None:
    """`tries` maps a certificate name to the expected log message, or to "" if the client must be served."""
    good.sign("stranger", self_signed=True)
    good.sign("old", days=-1)
    for kind in ("redis", "hashslot"):
        port = free_port()
        with start(kind, tmp_path, *good.build_server_options(port, auth_clients=auth_clients)) as node:
            for own, expected in tries.items():
                with node.connect(port=port, retry=Retry(NoBackoff(), 0), **good.build_client_options(own)) as client:
                    assert (try_ping(client) == "") is (expected == "")
                if kind == "hashslot":
                    node.until(partial(log_contains, node, expected), f"logging: {expected}")


def log_contains(node: ServerProcess, text: str) -> bool:
    return text in node.log_text()


def try_ping(client: Any) -> Any:
    """Return "" if PING succeeds, otherwise the connection error."""
    try:
        assert client.ping()
    except redis.ConnectionError as error:
        return error
    return ""


def test_mixing_up_plain_and_tls_ports_is_reported(tmp_path: Path, good: CertificateSet) -> None:
    port = free_port()
    once = {"retry": Retry(NoBackoff(), 0)}
    with start("hashslot", tmp_path, *good.build_server_options(port)) as node:
        for _ in range(3):
            with node.connect(port=port, **once) as plain, pytest.raises(redis.ConnectionError):
                plain.ping()
            with node.connect(**good.build_client_options(), **once) as encrypted, pytest.raises(redis.ConnectionError):
                encrypted.ping()
        log = node.log_text()
        assert log.count("the peer is not using TLS on this port") == 1
        assert log.count("TLS handshake on a plain-text port; connect to tls-port") == 1


def test_stalled_handshakes_do_not_lock_out_clients(tmp_path: Path, good: CertificateSet) -> None:
    port = free_port()
    with start("hashslot", tmp_path, *good.build_server_options(port), "--maxclients", "10") as node, ExitStack() as held:
        silent = [held.enter_context(socket.create_connection(("127.0.0.1", port))) for _ in range(30)]
        clients = [held.enter_context(node.connect(port=port, **good.build_client_options())) for _ in range(9)]
        assert all(client.ping() for client in clients)
        assert silent[0].recv(1) == b"" and node.client.info("clients")["connected_clients"] == 10
        with node.connect(port=port, retry=Retry(NoBackoff(), 0), **good.build_client_options()) as more:
            assert "max number of clients" in str(try_ping(more))


def test_stalled_handshake_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    class Link:
        def __init__(self) -> None:
            self.given_up = asyncio.get_running_loop().create_future()

        def abort_handshake(self, why: str) -> None:
            self.given_up.set_result(why)

    async def shake() -> str:
        link = Link()
        HandshakeTracker(lambda: 10).add(link)
        return str(await link.given_up)

    monkeypatch.setattr(handshakes, "HANDSHAKE_TIMEOUT_S", 0.01)
    assert "timed out after" in asyncio.run(shake())


@pytest.mark.parametrize("field", ["CN", "URI"])
def test_client_is_authenticated_by_its_certificate_name(field: str, tmp_path: Path, good: CertificateSet) -> None:
    """Compared with Valkey, which supports both fields."""
    good.sign("alice", "/CN=urn:alice", extensions="subjectAltName = URI:urn:none, URI:urn:off, URI:urn:alice")
    good.sign("off", "/CN=urn:off", extensions="subjectAltName = URI:urn:off, URI:urn:none")
    results = []
    for kind in ("valkey", "hashslot"):
        port = free_port()
        with start(
            kind, tmp_path, *good.build_server_options(port, auth_clients="yes"), "--tls-auth-clients-user", field
        ) as node:
            for name, enabled in (("urn:alice", True), ("urn:off", False)):
                node.client.acl_setuser(name, enabled=enabled, passwords=["+secret"], commands=["+@all"], keys=["*"])
            for own in ("alice", "off", "node"):
                with node.connect(port=port, **good.build_client_options(own)) as client:
                    results.append(client.acl_whoami())
            entries = node.client.acl_log()
            results.append([[entry[name] for name in ("reason", "context", "object", "username")] for entry in entries])
    assert results[:4] == results[4:] and results[0] == "urn:alice"


def test_common_name_does_not_end_at_a_nul_byte(tmp_path: Path, good: CertificateSet) -> None:
    good.sign_with_common_name("forged", "alice\0.example.com")
    port = free_port()
    with start(
        "hashslot", tmp_path, *good.build_server_options(port, auth_clients="yes"), "--tls-auth-clients-user", "CN"
    ) as node:
        node.client.acl_setuser("alice", enabled=True, passwords=["+secret"], commands=["+@all"])
        with node.connect(port=port, **good.build_client_options("forged")) as client:
            assert client.acl_whoami() == "default"
        assert node.client.acl_log()[0]["username"] == "alice\0.example.com"


def test_node_with_an_untrusted_certificate_cannot_join(tmp_path: Path, good: CertificateSet) -> None:
    other = create_certificates(tmp_path / "other")
    options = ["--cluster-enabled", "yes", "--cluster-node-timeout", "1000"]
    ports = free_port(), free_port()
    with (
        start("hashslot", tmp_path, *good.build_server_options(ports[0], cluster=True), *options) as one,
        start("hashslot", tmp_path, *other.build_server_options(ports[1], cluster=True), *options) as stranger,
    ):
        stranger.client.execute_command("CLUSTER", "MEET", "127.0.0.1", ports[0])
        one.until(
            partial(log_contains, one, "Error accepting cluster node connection from 127.0.0.1"), "logging the rejection"
        )
        assert "the peer must trust the CA that signed this node's certificate" in one.log_text()
        stranger.until(partial(log_contains, stranger, "must be signed by a CA in tls-ca-cert-file"), "logging the reason")
        assert len(one.client.execute_command("CLUSTER", "NODES").splitlines()) == 1


@pytest.mark.parametrize(
    ("port", "options", "expected"),
    [
        ("plain", ["--tls"], "this port does not use TLS: omit --tls"),
        ("tls", [], "does this port require --tls?"),
        ("tls", ["--tls"], "its certificate is signed by an unknown authority: pass --cacert"),
        ("tls", ["--tls", "--cacert", "{}/ca.crt"], "the node requires a client certificate: pass --cert and --key"),
        ("tls", ["--tls", "--cacert", "{}/ca.crt", "--cert", "{}/node.crt", "--key", "{}/node.key"], ""),
    ],
)
def test_cluster_tool_explains_tls_failures(
    port: str, options: list[str], expected: str, served: tuple[ServerProcess, int], good: CertificateSet
) -> None:
    node, tls_port = served
    link = [word.replace("{}", str(good.directory)) for word in options]
    words = ["cluster", "info", f"127.0.0.1:{tls_port if port == 'tls' else node.port}", *link]
    result = CliRunner().invoke(main, words)
    assert expected in result.output and (result.exit_code == 0) is (expected == "")
