"""Form a cluster, and change its nodes and their roles."""
