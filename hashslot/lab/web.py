"""The HTTP server for the lab's page. Performs I/O: sockets and files, in its own threads.

Every request except those for static files must carry the token that the lab prints at its start. That keeps out other
pages in the browser, other machines, and the other users of this one.
"""

import json
import logging
import os
import queue
import secrets
import socket
import sys
import threading
from collections.abc import Callable
from concurrent.futures import CancelledError
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer
from typing import Any

from hashslot.lab.metrics import Frame

log = logging.getLogger("hashslot")

PAGE_DIR = Path(__file__).parent / "page"
_CONTENT_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_FILES = {f"/{file.name}": file.name for file in PAGE_DIR.iterdir() if file.suffix in _CONTENT_TYPES} | {"/": "index.html"}
_TOKEN_HEADER = "X-Lab-Token"
_TOKEN_BYTES = 18
_SECURITY_HEADERS = {
    "Content-Security-Policy": "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'",
    "X-Content-Type-Options": "nosniff", "Referrer-Policy": "no-referrer", "Cache-Control": "no-store",
}  # fmt: skip
_MAX_BODY_BYTES = 100_000
_MAX_SUBSCRIBERS = 16
_MAX_QUEUED_FRAMES = 100
"""A subscriber that falls this many frames behind is dropped. The page then reconnects."""
_KEEPALIVE_S = 2.0
"""The page reports a lab that has been silent for three times as long."""


PostHandler = Callable[[dict[str, Any]], dict[str, Any]]
"""Maps the JSON object that the page posts to the JSON object that it gets back."""


class FrameBroadcaster:
    """Distributes frames from the event loop to the HTTP threads that stream them to browsers."""

    def __init__(self) -> None:
        """Create a thread-safe broadcaster of cluster snapshots to browsers, with no subscribers yet."""
        self._lock = threading.Lock()
        self._subscribers: set[queue.Queue[Frame | None]] = set()

    def publish(self, frame: Frame) -> None:
        """Queue the cluster snapshot `frame` for every subscribed browser, dropping those whose queue is full. Never
        blocks.
        """
        with self._lock:
            for subscriber in list(self._subscribers):
                try:
                    subscriber.put_nowait(frame)
                except queue.Full:
                    self._subscribers.discard(subscriber)

    def subscribe(self) -> queue.Queue[Frame | None] | None:
        """Return a new queue that receives every frame (cluster snapshot) published from now on, and None at shutdown.

        Returns None instead of a queue if there are too many subscribers.
        """
        subscriber: queue.Queue[Frame | None] = queue.Queue(_MAX_QUEUED_FRAMES)
        with self._lock:
            if len(self._subscribers) >= _MAX_SUBSCRIBERS:
                return None
            self._subscribers.add(subscriber)
        return subscriber

    def is_subscribed(self, subscriber: queue.Queue[Frame | None]) -> bool:
        """Return whether the queue `subscriber` is still registered; one that has filled up is dropped by `publish`."""
        return subscriber in self._subscribers

    def unsubscribe(self, subscriber: queue.Queue[Frame | None]) -> None:
        """Stop publishing cluster snapshots to the queue `subscriber`."""
        with self._lock:
            self._subscribers.discard(subscriber)

    def close(self) -> None:
        """Discard all queued frames and send every subscriber None, which ends its stream."""
        with self._lock:
            for subscriber in self._subscribers:
                with subscriber.mutex:
                    subscriber.queue.clear()
                subscriber.put_nowait(None)
            self._subscribers.clear()


class LabHttpServer(ThreadingHTTPServer):
    """The lab's HTTP server.

    `get_full_frame` supplies the first frame of each stream, and `handle_post` answers POST requests.
    """

    daemon_threads = True
    allow_reuse_address = os.name == "posix"  # On Windows, it would let this server share a port that is in use.

    def __init__(
        self, address: tuple[str, int], frames: FrameBroadcaster, get_full_frame: Callable[[], Frame],
        handle_post: PostHandler,
    ) -> None:  # fmt: skip
        """Listen on `address` for the lab's web page, and stream to it the cluster snapshots published to `frames`.

        `get_full_frame` supplies the first snapshot of each stream, and `handle_post` answers POST requests. Stream and
        POST requests must carry `token`, which is random.
        """
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        super().__init__(address, _LabRequestHandler)
        self.token = secrets.token_urlsafe(_TOKEN_BYTES)
        self.redirects: dict[str, str] = {}
        """The target of each single-use path that has not been requested yet."""
        self.frames = frames
        self.get_full_frame = get_full_frame
        self.handle_post = handle_post

    def server_bind(self) -> None:
        """Bind the socket, skipping HTTPServer's slow and unneeded reverse DNS lookup."""
        TCPServer.server_bind(self)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Print the traceback of a failed request, unless its page was closed or the lab stopped before the reply."""
        if not isinstance(sys.exc_info()[1], ConnectionError | CancelledError):
            super().handle_error(request, client_address)

    @property
    def port(self) -> int:
        """The bound port, which the system chose if port 0 was requested."""
        return int(self.server_address[1])

    @property
    def page_path(self) -> str:
        """The path of the page, with the token."""
        return f"/#token={self.token}"

    def create_single_use_path(self) -> str:
        """Return a path that redirects to `page_path` once. It is for a browser's command line, which all users can read."""
        path = f"/open/{secrets.token_urlsafe(_TOKEN_BYTES)}"
        self.redirects[path] = self.page_path
        return path


class _LabRequestHandler(BaseHTTPRequestHandler):
    """Handles the static files, the frame stream at /frames, and POST requests for actions and key lookups."""

    server: LabHttpServer
    protocol_version = "HTTP/1.1"
    timeout = 60

    def log_message(self, format: str, *args: Any) -> None:
        """Log requests at debug level instead of printing them to the user's terminal."""
        log.debug(format, *args)

    def do_GET(self) -> None:
        """Serve one of the page's static files or, at /frames, the live stream of cluster snapshots."""
        path = self.path.partition("?")[0]
        if path in _FILES:
            file = PAGE_DIR / _FILES[path]
            self._send(HTTPStatus.OK, file.read_bytes(), f"{_CONTENT_TYPES[file.suffix]}; charset=utf-8")
        elif path == "/frames":
            if self._check_token():
                self._stream_frames()
        elif target := self.server.redirects.pop(path, ""):
            self._send(HTTPStatus.SEE_OTHER, b"", "text/plain", Location=target)
        else:
            self._send_error_text(HTTPStatus.NOT_FOUND, "Not found. Open the URL that `hashslot lab` printed.")

    def do_POST(self) -> None:
        """Answer a POST from the lab's page, which asks for a key lookup or an action such as killing a node.

        The JSON body goes to the server's `handle_post`, whose result is sent back as JSON. A wrong token or body
        gets an HTTP error.
        """
        if not self._check_token():
            return
        length = self.headers.get("Content-Length", "")
        if not length.isdecimal() or int(length) > _MAX_BODY_BYTES:
            self.close_connection = True
            self._send_error_text(
                HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"Content-Length is required and must be at most {_MAX_BODY_BYTES:,}."
            )
            return
        try:
            request = json.loads(self.rfile.read(int(length)))
            if not isinstance(request, dict):
                raise ValueError("expected a JSON object")
        except ValueError as error:
            self._send_error_text(HTTPStatus.BAD_REQUEST, f"Invalid request body: {error}")
            return
        self._send(HTTPStatus.OK, json.dumps(self.server.handle_post(request)).encode(), "application/json")

    def _check_token(self) -> bool:
        """Return whether the request carries the expected token header. If not, send a 403."""
        if secrets.compare_digest(self.headers.get(_TOKEN_HEADER, "").encode(), self.server.token.encode()):
            return True
        self.close_connection = True  # A body has not been read.
        self._send_error_text(HTTPStatus.FORBIDDEN, "Missing or wrong token. Open the URL that `hashslot lab` printed.")
        return False

    def _send_error_text(self, status: HTTPStatus, text: str) -> None:
        """Send `text` as a plain-text response with the error `status`."""
        self._send(status, f"{text}\n".encode(), "text/plain; charset=utf-8")

    def _send(self, status: HTTPStatus, body: bytes, content_type: str, **headers: str) -> None:
        """Send a complete response with `headers`, and with the security headers."""
        self.send_response(status)
        headers |= {"Content-Type": content_type, "Content-Length": str(len(body)), **_SECURITY_HEADERS}
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def _stream_frames(self) -> None:
        """Stream cluster snapshots to the browser as lines of JSON until it disconnects. `{}` is sent as a keepalive."""
        frames = self.server.frames
        subscriber = frames.subscribe()
        if subscriber is None:
            self._send_error_text(
                HTTPStatus.SERVICE_UNAVAILABLE, "Too many pages are connected to this lab. Close some of them."
            )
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
                    frame = subscriber.get(timeout=_KEEPALIVE_S)
                except queue.Empty:
                    if not frames.is_subscribed(subscriber):
                        return
                    frame = {}
        except OSError:
            pass  # The browser closed the connection.
        finally:
            frames.unsubscribe(subscriber)
