"""Plays the run that a seed chooses. Real processes take part, so a seed gives the same events, but not the same timing."""

from tests.system.restores.copies import CopyRun
from tests.system.restores.files import play_backup, play_server_directory
from tests.system.restores.past import PastRun
from tests.system.restores.undo import UndoRun
from tests.system.restores.world import World

_RUNS = (
    *[lambda world: CopyRun(world, follows=True).play()] * 4,
    *[lambda world: PastRun(world).play()] * 3,
    lambda world: CopyRun(world, follows=False).play(),
    play_backup,
    play_server_directory,
)


def _play_undo(world):
    UndoRun(world).play()


def play(seed, directory):
    """Play the run of `seed` in the empty `directory`, and return its `World`. Raises: Finding if it breaks a rule."""
    runs = (_play_undo,) if seed // len(_RUNS) % 4 == 1 else _RUNS  # The seeds 10 to 19, 50 to 59, and so on.
    with World(seed, directory) as world:
        try:
            runs[seed % len(runs)](world)
        except Exception as error:
            error.add_note(f"seed {seed}: {world.describe()}")
            raise
    return world
