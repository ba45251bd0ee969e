"""The storage type ``cephfs``."""
