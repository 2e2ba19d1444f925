"""Statistics and monitoring: SLOWLOG, LATENCY, HOTKEYS and CLUSTER SLOT-STATS."""
