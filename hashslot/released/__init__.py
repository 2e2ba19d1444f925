"""Names that earlier versions released, as aliases of today's. New code must not use them.

This directory is on the path of the package `hashslot`, so `links.py` here is imported as `hashslot.links`, and so on.
`scenario_files.py` has the old names of the simulator, and `in_cluster/` those that have left `hashslot.cluster`.

Three aliases must stay in modules that are still in use: `hashslot.Node`, `hashslot.cluster.Cluster` and
`hashslot.factories.put_right`.
"""
