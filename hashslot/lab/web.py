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

PAGE_DIR = Path(__file__).parent / "page"
_CONTENT_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_FILES = {f"/{one}": one for one in ("lab.css", "lab.js", "map.js", "chart.js", "icon.svg")} | {"/": "index.html"}
_TOKEN_HEADER = "X-Lab-Token"
_SECURITY_HEADERS = {
    "Content-Security-Policy": "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'",
    "X-Content-Type-Options": "nosniff", "Referrer-Policy": "no-referrer", "Cache-Control": "no-store",
}  # fmt: skip
_MAX_BODY_BYTES = 100_000
_MAX_SUBSCRIBERS = 16
_MAX_QUEUED_FRAMES = 100
"""Frames that a page may be behind before it is let go of; it asks again then."""
_KEEPALIVE_S = 5.0


PostHandler = Callable[[dict[str, Any]], dict[str, Any]]
"""What a page posts, and what it gets for that."""


class FrameBroadcaster:
    """Gives each frame to all pages that listen."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._subscribers: set[queue.Queue[Frame | None]] = set()

    def publish(self, frame: Frame) -> None:
        """From the event loop."""
        with self._lock:
            for reader in list(self._subscribers):
                try:
                    reader.put_nowait(frame)
                except queue.Full:
                    self._subscribers.discard(reader)

    def subscribe(self) -> queue.Queue[Frame | None] | None:
        """The frames from now on; None when too many listen."""
        reader: queue.Queue[Frame | None] = queue.Queue(_MAX_QUEUED_FRAMES)
        with self._lock:
            if len(self._subscribers) >= _MAX_SUBSCRIBERS:
                return None
            self._subscribers.add(reader)
        return reader

    def is_subscribed(self, reader: queue.Queue[Frame | None]) -> bool:
        """Whether it is still given frames."""
        return reader in self._subscribers

    def unsubscribe(self, reader: queue.Queue[Frame | None]) -> None:
        """No more of them."""
        with self._lock:
            self._subscribers.discard(reader)

    def close(self) -> None:
        """No more for anybody."""
        with self._lock:
            for reader in self._subscribers:
                with reader.mutex:
                    reader.queue.clear()
                reader.put_nowait(None)
            self._subscribers.clear()


class LabHttpServer(ThreadingHTTPServer):
    """whole: what a page gets first. ask: what it posts, as a dict, and what it gets for that. token: "" on loopback."""

    daemon_threads = True

    def __init__(
        self, address: tuple[str, int], token: str, frames: FrameBroadcaster, whole: Callable[[], Frame],
        ask: PostHandler,
    ) -> None:  # fmt: skip
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        super().__init__(address, _LabRequestHandler)
        self.token = token
        self.frames = frames
        self.get_full_frame = whole
        self.handle_post = ask

    def server_bind(self) -> None:
        """Without the question to the name service that HTTPServer asks first, which nobody here needs."""
        TCPServer.server_bind(self)

    @property
    def port(self) -> int:
        """The one that was asked for, or that was free."""
        return int(self.server_address[1])

    def get_allowed_hosts(self) -> set[str]:
        """What may stand in the browser's address line, with any port: a tunnel may begin at another one."""
        host = str(self.server_address[0])
        return {"127.0.0.1", "localhost", "[::1]", f"[{host}]" if ":" in host else host}


class _LabRequestHandler(BaseHTTPRequestHandler):
    server: LabHttpServer
    protocol_version = "HTTP/1.1"
    timeout = 60

    def log_message(self, format: str, *args: Any) -> None:
        """Each request: for who looks for a fault, not for the terminal of who looks at a cluster."""
        log.debug(format, *args)

    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        if path in _FILES:
            if self._check_host():
                file = PAGE_DIR / _FILES[path]
                self._send(HTTPStatus.OK, file.read_bytes(), f"{_CONTENT_TYPES[file.suffix]}; charset=utf-8")
        elif path == "/frames":
            if self._check_host() and self._check_token():
                self._stream_frames()
        else:
            self._send_error_text(HTTPStatus.NOT_FOUND, "there is only the page at /")

    def do_POST(self) -> None:
        if not (self._check_host() and self._check_token()):
            return
        length = self.headers.get("Content-Length", "")
        if not length.isdecimal() or int(length) > _MAX_BODY_BYTES:
            self.close_connection = True
            self._send_error_text(
                HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"at most {_MAX_BODY_BYTES:,} bytes, and their number"
            )
            return
        try:
            asked = json.loads(self.rfile.read(int(length)))
            if not isinstance(asked, dict):
                raise ValueError("no object")
        except ValueError as error:
            self._send_error_text(HTTPStatus.BAD_REQUEST, f"this is not what the page sends: {error}")
            return
        self._send(HTTPStatus.OK, json.dumps(self.server.handle_post(asked)).encode(), "application/json")

    def _check_host(self) -> bool:
        """Refuses a name that somebody else has let point to this address."""
        host = re.sub(r":\d*$", "", self.headers.get("Host", "").lower())
        if host in self.server.get_allowed_hosts() or self.server.token:
            return True
        self._send_error_text(HTTPStatus.MISDIRECTED_REQUEST, f"open the lab at http://127.0.0.1:{self.server.port}/")
        return False

    def _check_token(self) -> bool:
        if self.headers.get(_TOKEN_HEADER) == (self.server.token or "none"):
            return True
        self._send_error_text(HTTPStatus.FORBIDDEN, "open the address that `hashslot lab` has printed")
        return False

    def _send_error_text(self, status: HTTPStatus, text: str) -> None:
        self._send(status, f"{text}\n".encode(), "text/plain; charset=utf-8")

    def _send(self, status: HTTPStatus, body: bytes, kind: str) -> None:
        self.send_response(status)
        for name, value in {"Content-Type": kind, "Content-Length": str(len(body)), **_SECURITY_HEADERS}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def _stream_frames(self) -> None:
        """Frames as lines, for as long as the page reads them."""
        frames = self.server.frames
        reader = frames.subscribe()
        if reader is None:
            self._send_error_text(HTTPStatus.SERVICE_UNAVAILABLE, "too many pages look at this lab: close some")
            return
        self.close_connection = True
        self.send_response(HTTPStatus.OK)
        for name, value in {"Content-Type": "application/x-ndjson", "Connection": "close", **_SECURITY_HEADERS}.items():
            self.send_header(name, value)
        self.end_headers()
        try:
            frame: Frame | None = self.server.get_full_frame()
            while frame is not None:
                self.wfile.write(json.dumps(frame).encode() + b"\n")
                try:
                    frame = reader.get(timeout=_KEEPALIVE_S)
                except queue.Empty:
                    if not frames.is_subscribed(reader):
                        return
                    frame = {}
        except OSError:
            pass  # The page was closed.
        finally:
            frames.unsubscribe(reader)
