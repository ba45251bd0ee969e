"""Lends the node's PCI devices, USB devices and directories to guests, and takes them back.

    addresses = await host_devices.take_pci(100, "hostpci0", setting, give)   # before QEMU starts
    await host_devices.release(100)                                           # after QEMU has ended

``mappings`` reads the cluster's names for devices, ``sysfs`` talks to the kernel, ``host_use`` finds what the
node itself needs, and ``host_devices`` decides. ``claims`` has the PCI devices of running guests, and
``reservations`` those that stay with vfio-pci afterwards. QEMU's side is in ``vm/machine/devices``.
"""
