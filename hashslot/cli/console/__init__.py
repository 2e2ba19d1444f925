"""The command-line client: `hashslot cli`, and the container image's `redis-cli`.

`program.py` chooses what to run from the options of `arguments.py`, and `session.py` sends commands. A health check starts
a new process for each command, so a single command imports only what it needs: not click, hiredis or the prompt.
"""
