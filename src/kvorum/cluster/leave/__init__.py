"""Removes a node from its cluster, at its own request or at that of another node, and cleans up after it."""
