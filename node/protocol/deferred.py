"""A reply that is not ready when its command returns, as for BLPOP or WAIT. Hot path."""

from collections.abc import Callable

from hashslot.node.protocol.output_labels import Reveals
from hashslot.node.protocol.resp import Reply


class Deferred:
    """A reply that becomes available later. With `blocks_client`, the client's further requests wait for it too."""

    def __init__(self, blocks_client: bool = False) -> None:
        """Create a placeholder for a reply that `resolve` supplies later.

        With `blocks_client`, the client's further requests do not run until then.
        """
        self.blocks_client = blocks_client
        self.ready = False
        self.value: Reply = None
        self.reveals = Reveals.WRITE
        """The most that the reply reveals about the data."""
        self.is_withheld = False
        """Whether an injected fault keeps the reply from being sent, although it is ready."""
        self._size: int | None = None
        self._hooks: tuple[Callable[[Deferred], None], ...] = ()
        self._listener: Callable[[], None] | None = None

    def count_bytes(self, encode: Callable[[Reply], bytes]) -> int:
        """Return the size of the reply, or 0 if it is not ready. It is encoded with `encode` only once."""
        if self.ready and self._size is None:
            self._size = len(encode(self.value))
        return self._size or 0

    def resolve(self, value: Reply) -> None:
        """Set the reply to `value` and call the `when_ready` listener.

        Later calls are ignored, because a timeout may race with the awaited event.
        """
        if self.ready:
            return
        self.ready = True
        self.value = value
        for hook in self._hooks:
            hook(self)
        if self._listener is not None:
            self._listener()

    def when_ready(self, listener: Callable[[], None]) -> None:
        """Call `listener` as soon as the reply is available, and again if it is released after being withheld."""
        self._listener = listener
        if self.ready:
            listener()

    def before_sending(self, hook: Callable[[Deferred], None]) -> None:
        """Call `hook` with this object once it is ready, before the listener."""
        if self.ready:
            hook(self)
        else:
            self._hooks += (hook,)

    def withhold(self) -> None:
        """Keep the reply from being sent until `release` is called."""
        self.is_withheld = True

    def release(self) -> None:
        """Let a withheld reply be sent."""
        self.is_withheld = False
        if self._listener is not None:
            self._listener()
