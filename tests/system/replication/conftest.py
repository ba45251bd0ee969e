"""Lets these tests use the nodes' QEMU, so that their guests get iothreads."""

from node_qemu import preferred  # noqa: F401
