"""The storage type ``cifs``."""
