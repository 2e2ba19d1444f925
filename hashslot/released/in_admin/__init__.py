"""Former subpackages of `hashslot.admin`. This directory is on the path of that package."""
