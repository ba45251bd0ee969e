"""What only VMs have: their settings, QEMU's machine, cloud-init, displays, passthrough and imports."""
