"""A priority queue from which any item can be removed, for timeouts and other waits that usually end early."""

from heapq import heapify, heappop, heappush

_STALE_MIN = 32


class PriorityQueue:
    """Numbers, such as those of blocked requests, each with a priority, such as its deadline. The lowest comes first."""

    def __init__(self) -> None:
        """Create an empty queue."""
        self._priorities: dict[int, int] = {}
        self._heap: list[tuple[int, int]] = []
        """(priority, number). An entry is stale if `_priorities` disagrees with it."""

    def __len__(self) -> int:
        return len(self._priorities)

    def put(self, number: int, priority: int) -> None:
        """Add `number` with `priority`, or change its priority."""
        self._priorities[number] = priority
        if len(self._heap) > 2 * len(self._priorities) + _STALE_MIN:
            self._heap = [(value, key) for key, value in self._priorities.items()]
            heapify(self._heap)
        else:
            heappush(self._heap, (priority, number))

    def discard(self, number: int) -> None:
        """Remove `number` if it is in the queue."""
        self._priorities.pop(number, None)
        if not self._priorities:
            self._heap.clear()

    def find_lowest(self) -> int | None:
        """Return the lowest priority, or None if the queue is empty."""
        while self._heap:
            priority, number = self._heap[0]
            if self._priorities.get(number) == priority:
                return priority
            heappop(self._heap)
        return None

    def pop_up_to(self, limit: int) -> list[int]:
        """Remove the numbers whose priority is at most `limit`, and return them in ascending order."""
        numbers = []
        while self._heap and self._heap[0][0] <= limit:
            priority, number = heappop(self._heap)
            if self._priorities.get(number) == priority:
                del self._priorities[number]
                numbers.append(number)
        numbers.sort()
        return numbers
