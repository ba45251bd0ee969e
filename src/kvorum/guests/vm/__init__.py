"""Builds a VM from its settings: QEMU's machine, cloud-init, passthrough and synchronous disks."""
