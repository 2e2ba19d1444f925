"""The lab's page, and what it asks for. I/O, in threads of its own.

Only pages that this server has sent can talk to it: the address in the browser must be ours (a name that somebody else
lets point here is not), and every request but those for the page itself carries a header that pages of other origins may
not send. Beyond loopback that is the token which was printed at the start.
"""

from __future__ import annotations

import json
import logging
import queue
import re
import socket
import threading
from collections.abc import Callable
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer
from typing import Any

from hashslot.lab.metrics import Frame

log = logging.getLogger("hashslot")

PAGE = Path(__file__).parent / "page"
_KINDS = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_FILES = {f"/{one}": one for one in ("lab.css", "lab.js", "map.js", "chart.js", "icon.svg")} | {"/": "index.html"}
_TOKEN_HEADER = "X-Lab-Token"
_GUARDS = {
    "Content-Security-Policy": "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'",
    "X-Content-Type-Options": "nosniff", "Referrer-Policy": "no-referrer", "Cache-Control": "no-store",
}  # fmt: skip
_LONGEST_BODY = 100_000
_MOST_READERS = 16
_BEHIND = 100
"""Frames that a page may be behind before it is let go of; it asks again then."""
_SILENCE_S = 5.0


Ask = Callable[[dict[str, Any]], dict[str, Any]]
"""What a page posts, and what it gets for that."""


class Frames:
    """Gives each frame to all pages that listen."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._readers: set[queue.Queue[Frame | None]] = set()

    def tell(self, frame: Frame) -> None:
        """From the event loop."""
        with self._lock:
            for reader in list(self._readers):
                try:
                    reader.put_nowait(frame)
                except queue.Full:
                    self._readers.discard(reader)

    def listen(self) -> queue.Queue[Frame | None] | None:
        """The frames from now on; None when too many listen."""
        reader: queue.Queue[Frame | None] = queue.Queue(_BEHIND)
        with self._lock:
            if len(self._readers) >= _MOST_READERS:
                return None
            self._readers.add(reader)
        return reader

    def is_heard(self, reader: queue.Queue[Frame | None]) -> bool:
        """Whether it is still given frames."""
        return reader in self._readers

    def leave(self, reader: queue.Queue[Frame | None]) -> None:
        """No more of them."""
        with self._lock:
            self._readers.discard(reader)

    def close(self) -> None:
        """No more for anybody."""
        with self._lock:
            for reader in self._readers:
                with reader.mutex:
                    reader.queue.clear()
                reader.put_nowait(None)
            self._readers.clear()


class Site(ThreadingHTTPServer):
    """whole: what a page gets first. ask: what it posts, as a dict, and what it gets for that. token: "" on loopback."""

    daemon_threads = True

    def __init__(
        self, address: tuple[str, int], token: str, frames: Frames, whole: Callable[[], Frame],
        ask: Ask,
    ) -> None:  # fmt: skip
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        super().__init__(address, _Request)
        self.token = token
        self.frames = frames
        self.whole = whole
        self.ask = ask

    def server_bind(self) -> None:
        """Without the question to the name service that HTTPServer asks first, which nobody here needs."""
        TCPServer.server_bind(self)

    @property
    def port(self) -> int:
        """The one that was asked for, or that was free."""
        return int(self.server_address[1])

    def names(self) -> set[str]:
        """What may stand in the browser's address line, with any port: a tunnel may begin at another one."""
        host = str(self.server_address[0])
        return {"127.0.0.1", "localhost", "[::1]", f"[{host}]" if ":" in host else host}


class _Request(BaseHTTPRequestHandler):
    server: Site
    protocol_version = "HTTP/1.1"
    timeout = 60

    def log_message(self, format: str, *args: Any) -> None:
        """Each request: for who looks for a fault, not for the terminal of who looks at a cluster."""
        log.debug(format, *args)

    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        if path in _FILES:
            if self._is_for_us():
                file = PAGE / _FILES[path]
                self._send(HTTPStatus.OK, file.read_bytes(), f"{_KINDS[file.suffix]}; charset=utf-8")
        elif path == "/frames":
            if self._is_for_us() and self._is_our_page():
                self._stream()
        else:
            self._refuse(HTTPStatus.NOT_FOUND, "there is only the page at /")

    def do_POST(self) -> None:
        if not (self._is_for_us() and self._is_our_page()):
            return
        length = self.headers.get("Content-Length", "")
        if not length.isdecimal() or int(length) > _LONGEST_BODY:
            self.close_connection = True
            self._refuse(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"at most {_LONGEST_BODY:,} bytes, and their number")
            return
        try:
            asked = json.loads(self.rfile.read(int(length)))
            if not isinstance(asked, dict):
                raise ValueError("no object")
        except ValueError as error:
            self._refuse(HTTPStatus.BAD_REQUEST, f"this is not what the page sends: {error}")
            return
        self._send(HTTPStatus.OK, json.dumps(self.server.ask(asked)).encode(), "application/json")

    def _is_for_us(self) -> bool:
        """Refuses a name that somebody else has let point to this address."""
        host = re.sub(r":\d*$", "", self.headers.get("Host", "").lower())
        if host in self.server.names() or self.server.token:
            return True
        self._refuse(HTTPStatus.MISDIRECTED_REQUEST, f"open the lab at http://127.0.0.1:{self.server.port}/")
        return False

    def _is_our_page(self) -> bool:
        if self.headers.get(_TOKEN_HEADER) == (self.server.token or "none"):
            return True
        self._refuse(HTTPStatus.FORBIDDEN, "open the address that `hashslot lab` has printed")
        return False

    def _refuse(self, status: HTTPStatus, text: str) -> None:
        self._send(status, f"{text}\n".encode(), "text/plain; charset=utf-8")

    def _send(self, status: HTTPStatus, body: bytes, kind: str) -> None:
        self.send_response(status)
        for name, value in {"Content-Type": kind, "Content-Length": str(len(body)), **_GUARDS}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def _stream(self) -> None:
        """Frames as lines, for as long as the page reads them."""
        frames = self.server.frames
        reader = frames.listen()
        if reader is None:
            self._refuse(HTTPStatus.SERVICE_UNAVAILABLE, "too many pages look at this lab: close some")
            return
        self.close_connection = True
        self.send_response(HTTPStatus.OK)
        for name, value in {"Content-Type": "application/x-ndjson", "Connection": "close", **_GUARDS}.items():
            self.send_header(name, value)
        self.end_headers()
        try:
            frame: Frame | None = self.server.whole()
            while frame is not None:
                self.wfile.write(json.dumps(frame).encode() + b"\n")
                try:
                    frame = reader.get(timeout=_SILENCE_S)
                except queue.Empty:
                    if not frames.is_heard(reader):
                        return
                    frame = {}
        except OSError:
            pass  # The page was closed.
        finally:
            frames.leave(reader)
