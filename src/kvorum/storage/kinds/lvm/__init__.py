"""The storage kinds ``lvmthin`` and ``lvm``, which keep each disk in a logical volume."""
