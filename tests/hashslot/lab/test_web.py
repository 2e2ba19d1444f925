"""Access control and frame streaming in the lab's HTTP server, without a cluster."""

import http.client
import json
import socket
import threading
from collections.abc import Iterator
from queue import SimpleQueue
from typing import Any
from urllib.parse import urlsplit
from urllib.request import urlopen

import pytest

from hashslot.lab.session import serve_page
from hashslot.lab.web import FrameBroadcaster, LabHttpServer


@pytest.fixture
def site() -> Iterator[LabHttpServer]:
    site = LabHttpServer(("127.0.0.1", 0), FrameBroadcaster(), lambda: {"t": 0.0}, lambda asked: {"echo": asked})
    thread = threading.Thread(target=site.serve_forever, args=(0.01,))
    thread.start()
    yield site
    site.frames.close()
    site.shutdown()
    site.server_close()
    thread.join()


def send_request(
    site: LabHttpServer, method: str, path: str, headers: dict[str, str], body: bytes = b""
) -> tuple[int, bytes]:
    connection = http.client.HTTPConnection("127.0.0.1", site.port, timeout=10)
    connection.request(method, path, body, {"Host": f"127.0.0.1:{site.port}", **headers})
    reply = connection.getresponse()
    found = reply.status, b"" if path == "/frames" and reply.status == 200 else reply.read()
    connection.close()
    return found


def headers(site: LabHttpServer, **more: str) -> dict[str, str]:
    return {"Content-Type": "application/json", "X-Lab-Token": site.token, **more}


@pytest.mark.real
def test_page_frames_and_posts_are_served(site: LabHttpServer) -> None:
    status, page = send_request(site, "GET", "/", {})
    assert status == 200 and b"hashslot lab" in page
    assert send_request(site, "POST", "/ask", headers(site), b'{"key": "a"}') == (200, b'{"echo": {"key": "a"}}')
    assert send_request(site, "GET", "/frames", headers(site))[0] == 200


@pytest.mark.real
def test_cross_origin_requests_are_rejected(site: LabHttpServer) -> None:
    """A cross-origin page can send our header only after a CORS preflight, which this server rejects."""
    assert send_request(site, "POST", "/ask", {"Content-Type": "text/plain"}, b"{}")[0] == 403
    assert send_request(site, "GET", "/frames", {})[0] == 403
    assert send_request(site, "OPTIONS", "/ask", {"Origin": "http://other.example"})[0] == 501


@pytest.mark.real
@pytest.mark.parametrize("token", ["", "none", "gr\xfcn"])
def test_token_is_required_on_loopback(site: LabHttpServer, token: str) -> None:
    assert send_request(site, "GET", "/frames", {"X-Lab-Token": token})[0] == 403
    assert send_request(site, "POST", "/ask", {"X-Lab-Token": token}, b"{}")[0] == 403


@pytest.mark.real
def test_any_host_name_works_with_the_token_as_at_the_other_end_of_a_tunnel(site: LabHttpServer) -> None:
    assert send_request(site, "GET", "/frames", headers(site, Host="other.example:8080"))[0] == 200


@pytest.mark.real
def test_browser_is_started_with_a_link_that_lacks_the_token_and_works_once(monkeypatch: pytest.MonkeyPatch) -> None:
    opened, printed = SimpleQueue[str](), list[str]()
    monkeypatch.setattr("webbrowser.open", opened.put)
    with serve_page(("127.0.0.1", 0), dict, dict, True, printed.append) as site:
        url = opened.get(timeout=10)
        assert site.token not in url
        with urlopen(url) as page:
            assert printed == [f"Open {page.url}"]
        assert send_request(site, "GET", urlsplit(url).path, {})[0] == 404


@pytest.mark.real
@pytest.mark.parametrize(("body", "status"), [(b"[]", 400), (b"{", 400), (b"\xff", 400), (b" " * 100_001, 413)])
def test_malformed_or_oversized_post_is_rejected(site: LabHttpServer, body: bytes, status: int) -> None:
    assert send_request(site, "POST", "/ask", headers(site), body)[0] == status


@pytest.mark.real
def test_only_the_page_files_are_served(site: LabHttpServer) -> None:
    assert [send_request(site, "GET", path, headers(site))[0] for path in ("/../web.py", "/lab")] == [404] * 2


def read_frames(site: LabHttpServer, count: int, between: Any) -> list[dict[str, Any]]:
    connection = http.client.HTTPConnection("127.0.0.1", site.port, timeout=10)
    connection.request("GET", "/frames", headers={"Host": f"127.0.0.1:{site.port}", **headers(site)})
    reply = connection.getresponse()
    frames = [json.loads(reply.readline())]
    between()
    frames += [json.loads(reply.readline()) for _ in range(count - 1)]
    connection.close()
    return frames


@pytest.mark.real
def test_frames_are_streamed_as_json_lines(site: LabHttpServer) -> None:
    later = [{"t": 1.0}, {"t": 2.0}]
    assert read_frames(site, 3, lambda: [site.frames.publish(one) for one in later]) == [{"t": 0.0}, *later]


def test_slow_subscriber_is_dropped() -> None:
    frames = FrameBroadcaster()
    slow, quick = frames.subscribe(), frames.subscribe()
    assert slow is not None and quick is not None
    for at in range(150):
        frames.publish({"t": at})
        assert quick.get() == {"t": at}
    assert not frames.is_subscribed(slow) and frames.is_subscribed(quick)


@pytest.mark.skipif(not socket.has_ipv6, reason="this system has no IPv6")
def test_server_can_listen_on_ipv6() -> None:
    try:
        site = LabHttpServer(("::1", 0), FrameBroadcaster(), dict, lambda asked: asked)
    except OSError as error:
        pytest.skip(f"no IPv6 here: {error}")
    assert site.server_address[0] == "::1"
    site.server_close()
