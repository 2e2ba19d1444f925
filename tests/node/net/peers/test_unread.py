"""A replica that is too busy to read applies all that has reached its socket, however the link ends."""

import pytest

from tests.support.simulated.world import World, follow, pair


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("ending", ["primary dies", "promotion", "reading resumes"])
def test_replica_applies_the_stream_that_waits_in_its_socket(seed, ending):
    world = World(seed, chunk=2000)
    primary, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    world.advance(10)
    (link,) = world.links
    link.up.pause_reading()
    for _ in range(count := world.random.randint(1, 1000)):
        primary.run("INCR", "n")
    world.until(lambda: not link.down.undelivered_bytes)
    world.advance(world.random.randrange(3000))
    assert replica.run("GET", "n") is None
    if ending == "primary dies":
        primary.loop.close()
        link.cut()  # Its host answers an acknowledgement with a reset.
    elif ending == "promotion":
        replica.run("REPLICAOF", "NO", "ONE")
    else:
        link.up.resume_reading()
    world.advance(10)
    assert replica.run("GET", "n") == b"%d" % count
