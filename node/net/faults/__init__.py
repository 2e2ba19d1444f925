"""Injected faults of single connections: delayed input, trickling output, silent drops and interruptions."""
