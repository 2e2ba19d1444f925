"""Features that involve several clients: pub/sub, WATCH, blocking commands, client-side caching and notifications."""
