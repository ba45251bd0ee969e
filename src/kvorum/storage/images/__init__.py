"""Disk images, whichever storage holds them: qemu-img, inspection and locks."""
