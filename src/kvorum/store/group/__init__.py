"""Connects the store to the other nodes, through Corosync's process groups and by direct datagrams."""
