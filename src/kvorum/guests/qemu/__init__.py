"""Controls a QEMU process and its block layer: QMP, block nodes, NBD and jobs."""
