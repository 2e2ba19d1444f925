"""Statistics and monitoring: INFO, SLOWLOG, LATENCY, HOTKEYS and CLUSTER SLOT-STATS."""
