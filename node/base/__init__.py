"""The lowest helpers, which know nothing of a server's state: logs, versions, durable files and subprocesses."""
