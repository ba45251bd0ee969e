"""Creates cloud-init drives: small CDs with a guest's name, users, keys and addresses for its first boot."""

from kvorum.vm.cloudinit.drive import CloudInit, allocate_drive
from kvorum.vm.cloudinit.password import given_passwords, hashed, secured
from kvorum.vm.cloudinit.settings import Cloud

__all__ = ["Cloud", "CloudInit", "allocate_drive", "given_passwords", "hashed", "secured"]
