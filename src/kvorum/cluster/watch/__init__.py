"""Watches Corosync's links (state, latency, loss) and the nodes' clocks, where faults are easy to miss."""
