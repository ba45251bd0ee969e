"""Creates a cluster, and joins a node to one, with its guests and storages."""
