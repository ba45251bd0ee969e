"""The errors of storages and volumes, each with its HTTP status code.

KvorumError
└── StorageError            500, a storage or a volume could not do what was requested
    ├── StorageConfigError  500, storage.cfg has an error; names file, line, key and allowed values
    ├── VolumeNeeded        500, a disk was not removed, because somebody needs it (in ``claims``)
    ├── NoVolume            500, the volume does not exist
    ├── NameInUse           500, a new disk must not get the name of a missing one
    ├── NotADiskImage       500, a file for import is not a disk image, or refers to other files
    ├── UnknownContent      500, a volume was not opened, because it holds something unexpected
    ├── UnreadableImage     500, a read of an image failed, so its content is unknown
    ├── NotAnAppliance      500, an OVF descriptor is invalid, or describes something unsupported
    └── NoSpace             500, the storage has no free space
"""

from __future__ import annotations

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError


class StorageError(KvorumError):
    """A storage or a volume could not do what was requested. The message names the storage or volume."""


class StorageConfigError(StorageError):
    """storage.cfg has an error: ``storage.cfg line N: key 'x': …; allowed: …``."""


class NoVolume(StorageError):
    """The volume does not exist."""


class NameInUse(StorageError):
    """A new disk must not get this name, although the storage has no such volume."""


class NotADiskImage(StorageError):
    """The file is not a self-contained disk image. The failed operation has written nothing."""


class UnknownContent(StorageError):
    """A volume does not hold what its user expects (``images.formats``). Nothing was written to it."""

    def __init__(self, name: str, fault: str, is_qcow2: bool = False) -> None:
        super().__init__(name, fault, is_qcow2)
        self.name, self.fault, self.is_qcow2 = name, fault, is_qcow2

    def __str__(self) -> str:
        return f"'{self.name}' {self.fault}"


class UnreadableImage(StorageError):
    """A read of an image failed, for example with an I/O error. The image itself may be intact."""


class NotAnAppliance(StorageError):
    """The OVF descriptor is invalid or describes something unsupported. The message gives the details."""


class NoSpace(StorageError):
    """The storage does not have enough free space."""

    default_code = ErrorCode.NO_SPACE
