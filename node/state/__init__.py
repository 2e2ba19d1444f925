"""The state that all subsystems share: clients, the running request, time, counters and the scheduler."""

from hashslot.node.native import choice  # noqa: F401  # It decides whether the modules of this package are compiled.
