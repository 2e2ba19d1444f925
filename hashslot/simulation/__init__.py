"""Many nodes' real decisions on a simulated clock, network and disk, replayable from a seed: `hashslot simulate`."""
