"""Reads the votes and the links from this node's Corosync. It imports little, for ``pvecm status``."""
