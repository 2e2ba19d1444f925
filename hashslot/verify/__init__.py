"""`hashslot verify`: records what concurrent clients see, and checks that history for lost writes and stale reads."""
