"""The simulator behind `hashslot simulate`.

It runs the production cluster state machines on a simulated clock, network and disk, reproducibly from a seed.
"""
