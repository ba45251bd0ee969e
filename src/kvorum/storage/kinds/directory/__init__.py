"""The storage type ``dir``, which is also the base of ``btrfs``, ``nfs`` and ``cifs``."""
