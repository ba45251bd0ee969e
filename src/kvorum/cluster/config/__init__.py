"""Keeps each node's Corosync in line with the corosync.conf in the store."""
