"""Former subpackages of `hashslot.cluster`. This directory is on the path of that package."""
