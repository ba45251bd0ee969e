"""The storage type ``nfs``."""
