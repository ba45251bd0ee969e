"""Removes a node from its cluster and cleans up after it. A node can leave, or another node can remove it."""
