"""Watches the links (state, latency, loss) and the nodes' clocks, because their faults often go unnoticed."""
