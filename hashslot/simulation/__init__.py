"""The simulator behind `hashslot simulate`.

It runs the production cluster state machines on a simulated clock, network and disk, reproducibly from a seed.
"""

import os

# For reports that earlier versions have pickled.
__path__.append(os.path.join(os.path.dirname(__path__[0]), "released", "in_simulation"))
