"""Detects easily missed faults in Corosync's links (state, latency, loss) and in the nodes' clocks."""
