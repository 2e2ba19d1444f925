"""The `hashslot cluster` commands: query a running hashslot, Redis or Valkey cluster and execute plans on it.

The plans themselves are computed in `hashslot.placement`.
"""

import os

# For `hashslot.admin.planning`.
__path__.append(os.path.join(os.path.dirname(__path__[0]), "released", "in_admin"))
