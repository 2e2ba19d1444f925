"""The description of a cluster that `up`, `restart` and the image share: its options, defaults, logins and protection."""
