"""Creates cloud-init drives: small CDs with a guest's name, users, keys and addresses for its first boot."""

from kvorum.guests.vm.cloudinit.password import given_passwords, hashed, secured

__all__ = ["given_passwords", "hashed", "secured"]
