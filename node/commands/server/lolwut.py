"""The pictures of LOLWUT, drawn with braille characters (two by four dots each).

Version 5 is Georg Nees's "Schotter" (1968): a grid of squares that grows more disordered row by row. Any other version
draws the hash slots as a ring with one arc per shard.
"""

import math

from hashslot.gossip.ids import RandomSource

_DOTS = ((0x01, 0x08), (0x02, 0x10), (0x04, 0x20), (0x40, 0x80))
"""The braille bit of each dot, indexed by row and column."""
_DOTS_MAX = 4_000_000


class Canvas:
    """A grid of dots, with (0, 0) at the top left."""

    def __init__(self, width: int, height: int) -> None:
        """Create a blank drawing area of `width` by `height` dots, which `render` turns into braille characters."""
        self.width = width
        self.height = height
        self._cells = [bytearray((width + 1) // 2) for _ in range((height + 3) // 4)]

    def draw_dot(self, x: int, y: int) -> None:
        """Set the dot at (`x`, `y`). Coordinates outside the grid are ignored."""
        if 0 <= x < self.width and 0 <= y < self.height:
            self._cells[y // 4][x // 2] |= _DOTS[y % 4][x % 2]

    def draw_line(self, x0: int, y0: int, x1: int, y1: int) -> None:
        """Draw a straight line, including both end points."""
        steps = max(abs(x1 - x0), abs(y1 - y0), 1)
        for step in range(steps + 1):
            self.draw_dot(round(x0 + (x1 - x0) * step / steps), round(y0 + (y1 - y0) * step / steps))

    def draw_square(self, x: float, y: float, side: float, angle: float) -> None:
        """Draw a square centered on (`x`, `y`) and rotated by `angle` radians."""
        reach = side / math.sqrt(2)
        corners = [
            (round(x + reach * math.sin(angle + turn)), round(y + reach * math.cos(angle + turn)))
            for turn in (math.pi / 4 + math.pi / 2 * number for number in range(4))
        ]
        for (x0, y0), (x1, y1) in zip(corners, corners[1:] + corners[:1], strict=True):
            self.draw_line(x0, y0, x1, y1)

    def render(self) -> str:
        """Return the picture as lines of braille characters."""
        return "".join("".join(chr(0x2800 + cell) for cell in row) + "\n" for row in self._cells)


def draw_schotter(columns: int, per_row: int, rows: int, random: RandomSource) -> str:
    """Return Georg Nees's "Schotter" as braille text: a grid of squares that grows more disordered towards the bottom.

    It has `rows` rows of `per_row` squares, and is `columns` characters wide. The first two rows are undisturbed.
    Rows that would make it larger than `_DOTS_MAX` are left out.
    """
    width = columns * 2
    padding = 2 if width > 4 else 0
    side = (width - padding * 2) / per_row
    rows = min(rows, max(1, int(_DOTS_MAX / (width * side))))
    canvas = Canvas(width, int(side * rows + padding * 2))
    for row in range(rows):
        for column in range(per_row):
            x, y = column * side + side / 2 + padding, row * side + side / 2 + padding
            angle = 0.0
            if row > 1:
                disorder = (row - 1) / max(1, rows - 1)
                angle = _random_between(random, -1, 1) * disorder
                x += _random_between(random, -1, 1) * disorder * side / 3
                y += _random_between(random, -1, 1) * disorder * side / 3
            canvas.draw_square(x, y, side, angle)
    return canvas.render()


def draw_slot_ring(shards: int, radius: int, random: RandomSource) -> str:
    """Return LOLWUT's picture as braille text: the hash slots as a ring of `shards` arcs, `radius` dots in radius.

    Random dots inside the ring represent keys.
    """
    size = 2 * radius + 4
    canvas = Canvas(size, size)
    middle = size / 2
    for degree in range(720):
        fraction = degree / 720
        if fraction * shards % 1 < 0.04:
            continue
        angle = fraction * math.tau
        for depth in (radius, radius * 0.8):
            canvas.draw_dot(round(middle + depth * math.sin(angle)), round(middle - depth * math.cos(angle)))
    for _ in range(shards * 12):
        angle = _random_between(random, 0, 1) * math.tau
        depth = radius * 0.7 * math.sqrt(_random_between(random, 0, 1))
        canvas.draw_dot(round(middle + depth * math.sin(angle)), round(middle - depth * math.cos(angle)))
    return canvas.render()


def _random_between(random: RandomSource, low: float, high: float) -> float:
    """Return a uniformly distributed float from `low` (inclusive) to `high` (exclusive)."""
    return low + (high - low) * random.randrange(1 << 24) / (1 << 24)
