"""Connects guests' network cards to the host's bridges, with VLANs and rate limits."""
