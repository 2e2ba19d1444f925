"""`PriorityQueue` agrees with a dict that is searched in full."""

import random

from hashslot.node.base.priority_queue import PriorityQueue
from tests.support.seeds import FUZZ_SEED


def test_queue_agrees_with_a_dict() -> None:
    rng = random.Random(FUZZ_SEED)
    queue, model = PriorityQueue(), dict[int, int]()
    for _ in range(20_000):
        number, priority, choice = rng.randrange(40), rng.randrange(30), rng.random()
        if choice < 0.6:
            queue.put(number, priority)
            model[number] = priority
        elif choice < 0.99:
            queue.discard(number)
            model.pop(number, None)
        else:
            assert queue.pop_up_to(priority) == sorted(each for each in model if model[each] <= priority)
            model = {each: value for each, value in model.items() if value > priority}
        assert (len(queue), queue.find_lowest()) == (len(model), min(model.values(), default=None))
