"""Creates cloud-init drives: small CDs with a guest's name, users, keys and addresses for its first boot."""

from kvorum.vm.cloudinit.password import given_passwords, hashed, secured
from kvorum.vm.cloudinit.settings import Cloud

__all__ = ["Cloud", "given_passwords", "hashed", "secured"]
