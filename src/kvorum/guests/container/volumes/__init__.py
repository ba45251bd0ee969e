"""Creates containers' volumes, and mounts them on the node.

A volume is an ordinary disk with ext4 on it::

    volume = await volumes.create(100, "local", 8 << 30, operation.record_volume)
    async with volumes.tree(config, log_line) as tree:    # while the container is stopped
        await unpack(archive, tree.root)
    mounted = await volumes.attach(config, log_line)      # for a start
    ...
    await volumes.release(100)

The kernel reaches a volume in one of these ways, which ``model.way_for`` chooses::

    ext4 → /dev/nbdN → relay → QEMU: export → throttle "top-KEY" → "drive-KEY" → volume
    ext4 → loop device → nbdfuse → the same relay and QEMU    (on a kernel without the NBD driver)
    ext4 → the volume's own device                            (only while the container is stopped)
    ext4 → loop device → raw file                             (the same)
"""

from kvorum.guests.container.volumes.model import Mounted, Tree
from kvorum.guests.container.volumes.service import ContainerVolumes

__all__ = ["ContainerVolumes", "Mounted", "Tree"]
