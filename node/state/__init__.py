"""The state that all subsystems share: clients, the running request, time, counters and the scheduler."""
