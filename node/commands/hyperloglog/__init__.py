"""Commands for HyperLogLogs."""
