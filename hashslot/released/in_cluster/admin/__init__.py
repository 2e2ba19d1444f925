"""The modules of `hashslot.admin.planning` that copies of the what-if scenario import from `hashslot.cluster.admin`."""
