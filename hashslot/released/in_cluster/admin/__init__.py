"""The modules of `hashslot.placement` that copies of the what-if scenario import from `hashslot.cluster.admin`."""
