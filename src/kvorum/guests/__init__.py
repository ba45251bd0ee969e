"""Holds VMs and containers, from their configuration to the operations on them."""
