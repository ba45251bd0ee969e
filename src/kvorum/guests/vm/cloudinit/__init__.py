"""Creates cloud-init drives: small CDs with a guest's name, users, keys and addresses for its first boot."""

from kvorum.guests.vm.cloudinit.drive import CloudInit, allocate_drive
from kvorum.guests.vm.cloudinit.password import given_passwords, hashed, secured
from kvorum.guests.vm.cloudinit.settings import Cloud

__all__ = ["Cloud", "CloudInit", "allocate_drive", "given_passwords", "hashed", "secured"]
