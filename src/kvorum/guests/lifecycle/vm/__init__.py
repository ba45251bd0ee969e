"""Starts VMs, and attends to the running ones: consoles, balloons and devices."""
