"""Names that earlier versions released, as aliases of today's. New code must not use them.

This directory is on the path of the package `hashslot`, so `links.py` here is imported as `hashslot.links`, and so on.
`scenario_files.py` has the old names of the simulator, and each `in_PACKAGE/` those that have left that package.

Three aliases must stay in modules that are still in use: `hashslot.Node`, `hashslot.cluster.Cluster` and
`hashslot.factories.put_right`.
"""
