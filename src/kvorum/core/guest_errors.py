"""Defines the errors of operations on guests. The tree shows each error with its HTTP status.

KvorumError
└── GuestError            500, an operation on a guest failed
    ├── GuestConfigError  500, a configuration has an error; names the file, line, key and allowed values
    ├── GuestLocked       500, another operation holds the guest: ``VM is locked (migrate)``
    ├── DiskLocked        500, somebody else has locked a disk on a file server
    ├── DiskDamaged       500, a start failed, because a local disk is missing or damaged
    ├── StorageFailed     500, a start failed, because a local storage does not work
    ├── WritesLost        500, a guest is off, but its volumes could not be flushed
    ├── AgentAbsent       500, no guest agent answers
    ├── QmpError          500, a QMP command failed, in one of three ways:
    │   ├── QmpRefused    500, QEMU refused the command
    │   ├── QmpLost       500, the connection to QEMU ended
    │   └── QmpLate       596, QEMU did not answer or report an event in time; also a DeadlineExceeded
    ├── RemovalRequested  500, the guest has not released a device yet, and may still do so
    ├── StartFailed       500, QEMU did not start; includes its last output
    └── MigrationFailed   500, a migration was aborted; tells where the guest is now

Clean-up code should catch ``QmpError`` itself, because any QMP command can raise any of its three subclasses.
"""

from __future__ import annotations

from kvorum.core.errors import DeadlineExceeded, Failure, KvorumError


class GuestError(KvorumError):
    """An operation on a guest failed. The message names the guest."""


class GuestConfigError(GuestError):
    """A guest's configuration has an error."""


class GuestLocked(GuestError):
    """Another operation is working on the guest, or the guest's configuration has a lock."""

    failure = Failure.TRY_AGAIN


class DiskLocked(GuestError):
    """Another guest, program or node has locked a disk on a file server. That node may be dead."""

    def __init__(self, vmid: int, key: str, volume: str) -> None:
        super().__init__(
            f"VM {vmid}: {key}: '{volume}' is locked by another VM, or by a node that has failed; start the "
            f"stopped VM with 'qm start {vmid}' to learn more"
        )
        self.vmid, self.key, self.volume = vmid, key, volume


class DiskDamaged(GuestError):
    """A guest's local disk is missing or damaged, although its storage works."""


class StorageFailed(GuestError):
    """The storage of a guest's local disk is inactive or does not answer. The disk may be intact."""


class WritesLost(GuestError):
    """A guest is off, but its volumes could not be flushed. They are as after a power cut."""

    def __init__(self, label: str, reason: str) -> None:
        super().__init__(
            f"{label} may have lost its last writes: {reason}; check its storage and its newest files"
        )


class AgentAbsent(GuestError):
    """The guest agent is not reachable. The command was not sent."""


class QmpError(GuestError):
    """A QMP command failed, because QEMU refused it, has exited, or did not answer in time."""


class QmpRefused(QmpError):
    """QEMU refused a command. ``kind`` is QEMU's error class, such as ``DeviceNotFound``."""

    def __init__(self, message: str, kind: str = "GenericError") -> None:
        super().__init__(message)
        self.kind = kind


class QmpLost(QmpError):
    """The connection to QEMU was lost. Usually QEMU has ended or is ending, but it may still run."""


class QmpLate(QmpError, DeadlineExceeded):
    """QEMU did not answer or report an event in time. It may still carry out the command."""


class RemovalRequested(GuestError):
    """The guest was asked to release a device, but has not done so yet. The request can't be withdrawn."""


class StartFailed(GuestError):
    """QEMU did not start. The message contains QEMU's last output."""


class MigrationFailed(GuestError):
    """A migration was aborted. The message tells why, and on which node the guest is now."""


class StillInSync(GuestError):
    """An operation needs a disk whose writes also go to a synchronous replica."""
