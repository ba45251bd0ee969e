"""Reads the cluster's options for guests from datacenter.cfg."""

from __future__ import annotations

from kvorum.api.declaration import Context
from kvorum.guests.operations.volumes.creation import MAC_PREFIX
from kvorum.store.options import cluster_option


def mac_prefix(ctx: Context) -> str:
    """Returns the prefix of new network cards' MAC addresses."""
    return cluster_option(ctx.store, "mac_prefix") or MAC_PREFIX
