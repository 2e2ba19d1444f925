"""The `hashslot cluster` commands: query a running hashslot, Redis or Valkey cluster and execute plans on it.

The plans themselves are computed in `hashslot.placement`.
"""
