"""Former modules of `hashslot.simulation` that pickled reports name. This directory is on the path of that package."""
