"""Who may talk to the lab's page, on a site that knows no cluster."""

from __future__ import annotations

import http.client
import json
import socket
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from hashslot.lab.web import Frames, Site
from hashslot.node.runtime.process import FLOORS, own_command

OURS = {"X-Lab-Token": "none", "Content-Type": "application/json"}


@pytest.fixture(params=["", "secret"])
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    site = Site(("127.0.0.1", 0), request.param, Frames(), lambda: {"t": 0.0}, lambda asked: {"echo": asked})
    thread = threading.Thread(target=site.serve_forever, args=(0.01,))
    thread.start()
    yield site
    site.frames.close()
    site.shutdown()
    site.server_close()
    thread.join()


def ask(site: Site, method: str, path: str, headers: dict[str, str], body: bytes = b"") -> tuple[int, bytes]:
    link = http.client.HTTPConnection("127.0.0.1", site.port, timeout=10)
    link.request(method, path, body, {"Host": f"127.0.0.1:{site.port}", **headers})
    reply = link.getresponse()
    found = reply.status, b"" if path == "/frames" and reply.status == 200 else reply.read()
    link.close()
    return found


def headers(site: Site, **more: str) -> dict[str, str]:
    return {**OURS, "X-Lab-Token": site.token or "none", **more}


def test_the_page_and_what_it_asks(site: Site) -> None:
    status, page = ask(site, "GET", "/", {})
    assert status == 200 and b"hashslot lab" in page
    assert ask(site, "POST", "/ask", headers(site), b'{"key": "a"}') == (200, b'{"echo": {"key": "a"}}')
    assert ask(site, "GET", "/frames", headers(site))[0] == 200


def test_other_pages_are_refused(site: Site) -> None:
    """A page of another origin can not send our header without being asked first, which this server does not answer."""
    assert ask(site, "POST", "/ask", {"Content-Type": "text/plain"}, b"{}")[0] == 403
    assert ask(site, "GET", "/frames", {})[0] == 403
    assert ask(site, "OPTIONS", "/ask", {"Origin": "http://other.example"})[0] == 501


def test_another_name_for_this_address_is_refused(site: Site) -> None:
    status, said = ask(site, "GET", "/", {"Host": f"other.example:{site.port}"})
    assert (status, said) == ((200, said) if site.token else (421, f"open the lab at http://127.0.0.1:{site.port}/\n".encode()))
    for host in (f"LOCALHOST:{site.port}", "[::1]:8080", "[::1]", "127.0.0.1"):
        assert ask(site, "GET", "/", {"Host": host})[0] == 200, f"{host}, as at the other end of a tunnel"


@pytest.mark.parametrize(("body", "status"), [(b"[]", 400), (b"{", 400), (b"\xff", 400), (b" " * 100_001, 413)])
def test_what_no_page_sends(site: Site, body: bytes, status: int) -> None:
    assert ask(site, "POST", "/ask", headers(site), body)[0] == status


def test_nothing_but_the_page_is_there(site: Site) -> None:
    assert [ask(site, "GET", path, headers(site))[0] for path in ("/../web.py", "/lab")] == [404] * 2


def read_frames(site: Site, count: int, between: Any) -> list[dict[str, Any]]:
    link = http.client.HTTPConnection("127.0.0.1", site.port, timeout=10)
    link.request("GET", "/frames", headers={"Host": f"127.0.0.1:{site.port}", **headers(site)})
    reply = link.getresponse()
    frames = [json.loads(reply.readline())]
    between()
    frames += [json.loads(reply.readline()) for _ in range(count - 1)]
    link.close()
    return frames


def test_frames_come_as_lines(site: Site) -> None:
    later = [{"t": 1.0}, {"t": 2.0}]
    assert read_frames(site, 3, lambda: [site.frames.tell(one) for one in later]) == [{"t": 0.0}, *later]


def test_processes_of_the_lab_find_packages_where_this_one_does(monkeypatch: pytest.MonkeyPatch) -> None:
    for given, found in (("/a:/b", [FLOORS, "/a", "/b"]), ("", [FLOORS])):
        monkeypatch.setenv("PYTHONPATH", given)
        assert own_command([])[1]["PYTHONPATH"].split(":") == found


def test_one_that_does_not_read_is_let_go() -> None:
    frames = Frames()
    slow, quick = frames.listen(), frames.listen()
    assert slow is not None and quick is not None
    for at in range(150):
        frames.tell({"t": at})
        assert quick.get() == {"t": at}
    assert not frames.is_heard(slow) and frames.is_heard(quick)


@pytest.mark.skipif(not socket.has_ipv6, reason="this system has no IPv6")
def test_a_page_on_ipv6() -> None:
    try:
        site = Site(("::1", 0), "", Frames(), dict, lambda asked: asked)
    except OSError as error:
        pytest.skip(f"no IPv6 here: {error}")
    assert "[::1]" in site.names()
    site.server_close()
