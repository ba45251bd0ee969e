"""Declares the codes of errors and warnings, with which clients recognize one and write their own sentence.

    raise GuestError(f"VM {vmid} not running").because(ErrorCode.GUEST_NOT_RUNNING, vmid=vmid)

The code is the member's name in lower case with hyphens, such as ``guest-not-running``. Clients rely on codes
and their values, so never rename or remove one. OpenAPI and docs/api/errors.md are generated from this list.

**How to add a code.** Give an error a code if users meet it by clicks.

1. Add a member to ``ErrorCode``, with its meaning and the names of its values.
2. Raise the error with ``because``. Keep the message complete, because commands print only the message. A
   parser raises ``InvalidValue(...).because(...)``, and the parameter's error gets that code by itself.
3. Run ``make generate``, and give the page its sentences, as ``docs/design/interface.md`` says.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, unique
from typing import Self, TypedDict

_REASON = ("reason", "why", "subject")
"""A reason in English, its code, and the setting or storage that it is about."""


class Cause(TypedDict):
    """The code of an error, and the names and numbers that belong to it."""

    code: str
    values: dict[str, str | int]


class CodedText(str):
    """A text with its cause. Code that only prints it treats it as any other text."""

    cause: Cause

    def __new__(cls, text: str, cause: Cause) -> Self:
        """Returns ``text`` with its cause."""
        coded = super().__new__(cls, text)
        coded.cause = cause
        return coded


class CodedWarning(CodedText):
    """The text of a warning, with a cause from ``ErrorCode``."""


class InvalidValue(ValueError):
    """A parser's error with a code. A ``ParameterError`` that quotes it gets that code."""

    cause: Cause | None = None

    def because(self, code: ErrorCode, /, **values: str | int) -> Self:
        """Set the error's code and values, and return the error."""
        self.cause = code.cause(**values)
        return self


def value_cause(error: BaseException | None, message: str) -> Cause | None:
    """Returns the code of the ``InvalidValue`` that ``message`` quotes. ``error`` is or wraps that error."""
    while error is not None:
        if isinstance(error, InvalidValue) and str(error) in message:
            return error.cause
        error = error.__context__
    return None


def cause_of(text: str) -> Cause | None:
    """Returns the cause of a ``CodedText``, or ``None`` for any other text."""
    return text.cause if isinstance(text, CodedText) else None


def warning_line(text: str) -> str:
    """Returns the line of a task's log for a warning. The line keeps the warning's cause."""
    return CodedWarning(f"WARN: {text}", text.cause) if isinstance(text, CodedWarning) else f"WARN: {text}"


def causes_of(warnings: Iterable[str]) -> dict[str, Cause]:
    """Maps the text of each warning that has a code to its cause."""
    return {str(text): text.cause for text in warnings if isinstance(text, CodedWarning)}


def read_cause(data: object) -> Cause | None:
    """Returns the cause in decoded JSON, or ``None`` if there is none. Keeps the codes of newer versions."""
    match data:
        case {"code": str(code), "values": dict(values)}:
            return Cause(code=code, values={k: v for k, v in values.items() if isinstance(v, str | int)})
    return None


@unique
class ErrorCode(Enum):
    """Each member has its meaning, followed by the names of its values."""

    # Any request
    INVALID_PARAMETERS = ("One or more parameters are wrong.",)
    PARAMETER_MISSING = ("A required parameter is missing.",)
    TOO_SMALL = "A number is below its minimum.", "minimum"
    TOO_LARGE = "A number is above its maximum.", "maximum"
    WRONG_FORM = "A text does not have the form of the example.", "example"
    OUT_OF_RANGE = "The value is no number within these limits.", "minimum", "maximum"
    NOT_A_PORT = "A word is neither a port's number nor a service's name.", "word"
    NOT_ABOVE = "A number is not above its limit.", "limit"
    NOT_A_NUMBER = ("The value is no number.",)
    NOT_A_WHOLE_NUMBER = ("The value is no whole number.",)
    NOT_A_CHOICE = "The value is none of the choices.", "choices"
    TOO_SHORT = "A text has too few characters.", "minimum"
    TOO_LONG = "A text has too many characters.", "maximum"
    INVALID_NAME = "A name may have only letters, digits and these signs.", "signs"
    INVALID_SHORT_NAME = "A name may have only letters and digits, and only so many.", "maximum"
    INVALID_VARIABLE = "A container's variable is not NAME=VALUE on one line.", "name"
    INVALID_SSH_KEY = ("A line is not a public SSH key.",)
    INVALID_SCHEDULE = ("The text is not a schedule.",)
    NAME_RESERVED = "Names with this beginning are kept for other objects.", "prefix"
    NAME_TAKEN = "An object of this kind already has the name.", "name"
    EDITED = ("The settings have changed since the caller read their digest. Nothing was saved.",)
    INTERNAL_ERROR = "The daemon has met an unexpected error, and has logged it.", "incident"
    OLD_CONNECTION = ("The method needs a new connection. The client should repeat the request.",)

    # Login and rights
    LOGIN_FAILED = ("The user name, the password or the second factor is wrong, or the user is locked out.",)
    SESSION_EXPIRED = ("The ticket or the CSRF token is missing, invalid or expired.",)
    WRONG_ONE_TIME_PASSWORD = ("The code does not come from the new generator of one-time passwords.",)
    PRIVILEGE_MISSING = "The caller lacks a privilege. A bar separates several.", "path", "privileges"
    ROOT_ONLY = ("Only root@pam may call the method.",)
    POOL_NOT_EMPTY = "The pool has members or other pools.", "pool"

    # The cluster and its nodes
    NO_QUORUM = ("The node has no quorum, or can't write the cluster's configuration for another reason.",)
    OUTCOME_UNKNOWN = ("A change was sent, and it is unknown whether it took effect.",)
    NODE_UNREACHABLE = "Another node can't be reached, or does not answer in time.", "node"
    NODE_OFFLINE = "The target node is offline.", "node"
    NO_WAKE_ADDRESS = "No MAC address is set to which the node's wake-on-LAN packet could go.", "node"
    DAEMON_DOWN = ("pvedaemon does not answer on the node.",)
    PACKAGE_MISSING = "The node lacks a Debian package.", "package"
    FILE_READER_MISSING = "The node needs libguestfs to read a VM's files.", "node"
    FILES_OPENING = ("The files of a backup, snapshot or replica are still being opened. Ask again.",)
    TASK_INTERRUPTED = ("pvedaemon ended while the task was running.",)

    # Notifications
    TARGET_UNREACHABLE = ("The target's server can't be reached, or does not answer in time.",)
    TARGET_REFUSES_LOGIN = ("The target's server refuses the password or the token.",)
    TARGET_REFUSES_MESSAGE = ("The target's server refuses the notification or its recipients.",)
    TARGET_IN_USE = "The target can't be removed while a matcher sends to it.", "target", "matcher"
    NO_SENDMAIL = ("The node has no mail server, which a target of the type sendmail needs.",)

    # Joining a cluster
    JOIN_HAS_GUESTS = "The joining node has guests, and 'keep-guests' is not set.", "guests"
    JOIN_GUESTS_RUNNING = "Guests run on the joining node.", "vmids"
    JOIN_IDS_TAKEN = ("The cluster already uses the id of a guest of the joining node.",)
    JOIN_NAME_TAKEN = "The cluster already has a node of this name.", "node"
    JOIN_CLOCKS_DIFFER = "The clocks of the two nodes differ too much.", "host", "seconds"
    JOIN_UNREACHABLE = "The cluster's node can't be reached.", "host", "port"
    JOIN_WRONG_PASSWORD = "The cluster's node refuses the password of root@pam.", "host"
    JOIN_WRONG_FINGERPRINT = "The cluster's node has another certificate.", "host", "fingerprint"
    JOIN_TOKEN_INVALID = ("The join token is unknown, used or expired.",)

    # Guests
    GUEST_ID_TAKEN = "Another guest has the id.", "vmid", "node"
    GUEST_MOVED = "The guest is on another node.", "vmid", "node"
    GUEST_MISSING = "No node has the guest.", "vmid"
    GUEST_LOCKED = "The guest's configuration has a lock.", "vmid", "lock"
    GUEST_HIBERNATED = "The guest's memory is saved on disk.", "vmid"
    GUEST_BUSY = "Another operation is working on the guest.", "vmid"
    GUEST_RUNNING = "The operation needs a stopped guest.", "vmid"
    GUEST_ALREADY_RUNNING = "The guest can't start, because it runs.", "vmid"
    GUEST_NOT_RUNNING = "The operation needs a running guest.", "vmid"
    GUEST_PROTECTED = "The option 'protection' forbids removing the guest and its disks.", "vmid"
    GUEST_HAS_SNAPSHOTS = "A guest with snapshots can't become a template.", "vmid", "snapshots"
    GUEST_HAS_CLONES = "A linked clone needs a disk of the template.", "vmid", "clone"
    SHUTDOWN_TIMED_OUT = "The guest did not shut down in time.", "vmid", "seconds"
    START_FAILED = "QEMU did not start. The message has its output.", "vmid"
    AGENT_NOT_CONFIGURED = "The guest runs without the option 'agent'.", "vmid"
    NO_SERIAL_PORT = "The guest has no serial port for a terminal.", "vmid"
    BRIDGE_MISSING = "The node lacks the bridge of a network card.", "bridge"
    DRIVE_VOLUME_MISSING = "The volume of a guest's disk does not exist.", "vmid", "drive", "volume"
    CD_MISSING = "The image in a guest's CD drive does not exist.", "vmid", "drive", "volume"
    SNAPSHOTS_UNSUPPORTED = "A disk's storage or format has no snapshots.", "vmid", "drive", "storage"
    SNAPSHOT_NEEDS_DISK = "A snapshot needs the disk where it is.", "vmid", "drive", "snapshot"

    # Images for new VMs
    IMAGE_UNREACHABLE = "The image or its checksum can't be downloaded.", "image"
    IMAGE_NOT_SIGNED = "The image's download lacks a good signature.", "image"

    # Applications
    IMAGE_UNKNOWN = "The registry has no OCI image with this name and tag.", "image"
    IMAGE_OTHER_ARCHITECTURE = "The OCI image is not for the node's processors.", "image"
    REGISTRY_WANTS_LOGIN = "The OCI image is private, or does not exist.", "image"
    REGISTRY_LIMITS_REQUESTS = "The registry has had too many requests from this address.", "image"
    APPLICATION_FAILED = "The new container exists, but its program has failed.", "vmid"
    IMAGE_FAILED = "The container has the other image, but its program has failed.", "vmid"

    # Migration
    LOCAL_CD = "The target node lacks the image in a CD drive.", "vmid", "drive", "volume"
    LOCAL_DEVICE = "A device of its node ties the guest to that node.", "vmid", "key"
    MIGRATION_FAILED = "The migration was undone. The message has the reason.", "vmid", "node"

    # Storages
    STORAGE_MISSING = "The storage does not exist.", "storage"
    STORAGE_DISABLED = "The storage is disabled.", "storage"
    STORAGE_NOT_ON_NODE = "The storage is restricted to other nodes.", "storage", "node"
    STORAGE_UNAVAILABLE = "The storage is not mounted, or does not answer.", "storage"
    STORAGE_TEST_FAILED = "A new storage failed its test, and was not added.", "storage", "node", "reason"
    STORAGE_UNTESTED = "A new storage was not tested, because the node does not use it.", "storage", "node"
    KEY_TO_SAVE = "A storage has an encryption key, which needs a copy outside the cluster.", "file"
    KEY_KEPT = "A storage's previous encryption key was moved to another file.", "file"
    CONTENT_NOT_ALLOWED = "The storage does not allow this type of content.", "storage", "content"
    NO_SPACE = ("A storage or a disk of the node is full.",)
    DISK_EXCEEDS_STORAGE = "The disk grows by more than its whole storage has.", "size", "storage", "total"
    MEMORY_EXCEEDS_NODE = "The VM has more memory than its node, so it can't start.", "size", "node", "total"
    MINIMUM_ABOVE_MEMORY = "A VM's minimum memory is larger than its memory.", "memory"
    REBOOT_WOULD_FAIL = "The guest was not rebooted, because a drive's volume is missing.", "vmid", "volume"
    VOLUME_MISSING = "The volume does not exist.", "volume"
    VOLUME_NEEDED = "A guest, a replica or an operation needs the volume.", "volume"
    VOLUME_PROTECTED = "The backup is protected from removal.", "volume"
    FILE_EXISTS = "The storage already has a file of this name.", "name"
    CHECKSUM_MISMATCH = ("The file does not have the expected checksum.",)

    # High availability
    HA_OFF = ("No HA daemon runs in the cluster.",)
    HA_DISARMED = ("HA is disarmed, and follows no orders.",)
    HA_MANAGES_GUEST = "The operation needs a guest that HA does not manage.", "vmid"
    HA_GAVE_UP = "The guest's HA state is 'error'.", "vmid"
    HA_NEEDS_REPLICA = "No other node has the guest's local disks.", "vmid"
    HA_CANNOT_MANAGE = "HA can't manage the guest for another reason, which the message has.", "vmid"
    HA_CANNOT_MOVE = "A rule, or something that the target lacks, forbids the move.", "vmid", "node"
    HA_GROUP_IN_USE = "Guests belong to the HA group.", "group", "resources"
    NODE_IN_MAINTENANCE = "The target node is in maintenance.", "node"

    # Replication and backups
    REPLICATION_EXISTS = "A job already replicates the guest to this node.", "vmid", "node"
    NOTHING_TO_REPLICATE = "The guest has no local disk that may be replicated.", "vmid"
    REPLICATION_UNSUPPORTED = "The storage has no snapshots, which replicas need.", "storage"
    GUEST_HAS_REPLICATION = "The guest can't be removed while it has a replication job.", "vmid", "job"
    LAST_COPY = "The job's replica may be all that is left of the guest.", "vmid", "job"
    BACKUP_FAILED = "The backup of these guests has failed. The task's log has the reasons.", "vmids"
    NOT_OFF_SITE = "The storage lies on the cluster's own nodes, so it is no place off site.", "storage"
    BACKUP_DAMAGED = ("The backup's archive is damaged.",)

    # Private networks
    PORT_FORWARDED = "Another forward has the port.", "port", "vmid"
    PORT_OF_NODES = "The cluster or a node's own program needs the port.", "port"
    ADDRESS_IN_USE = "A machine answers at the floating address.", "address"

    # The firewall
    FIREWALL_CUTS_ACCESS = (
        "The change would lock the caller out, and was not made.",
        "address",
        "node",
        "port",
    )
    FIREWALL_STAYS_OFF = "The firewall is not switched on while a file has an error.", "file", "line"
    FIREWALL_ON_TRIAL = "Another change waits for its confirmation.", "user"
    FIREWALL_TRIAL_OVER = ("No change waits for a confirmation. It may have been undone.",)
    FIREWALL_NAME_IN_USE = "A rule or an IP set needs the alias, IP set or group as it is.", "name", "file"
    FIREWALL_NAME_MISSING = "No alias or IP set has the name.", "name"
    FIREWALL_NOT_EMPTY = "The IP set or the group can't be removed while it has entries.", "name"
    FIREWALL_TOO_MANY_RULES = "The guest would have more rules than it may.", "count", "limit"
    FORWARD_BLOCKED = (
        "Warning: the firewall blocks a port forward. 'why' is such as 'host-rule' or 'guest-policy'.",
        *("port", "vmid", "reason", "why", "pos", "node"),
    )
    FIREWALL_FILE_BROKEN = "Warning: the file has an error, so its last good rules stay.", "file", "line"
    FIREWALL_FILE_STRICT = "Warning: the file has an error, and may have no last good rules.", "file", "line"

    # Warnings. The value 'reason' has English sentences.
    HA_NO_OTHER_NODE = "Warning: no other node may run the guest.", "vmid", "node"
    HA_REPLICA_PENDING = "Warning: HA waits for the guest's first complete replica.", "vmid"
    SNAPSHOT_JOB_LEAVES_OUT = "Warning: a snapshot job can't serve the guest.", "vmid"
    SYNC_PENDING = "Warning: the running VM can't come into sync yet.", "vmid"
    SYNC_ENDED = "Warning: the VM has only asynchronous jobs left.", "vmid"
    SYNC_WITHOUT_TRIM = "Warning: the VM's trims free no space while it is in sync.", "vmid"
    METRIC_SERVER_UNTESTED = "Warning: UDP can't show that the figures reach the server.", "host"
    METRIC_SERVER_REFUSED = "The metric server failed its test, and was not saved.", "server", "reason"
    HA_NEEDS_THIRD_VOTE = ("Warning: the failure of one node leaves the others without quorum.",)
    HA_IMMOVABLE = "Warning: the guest can't migrate while it runs.", "vmid", *_REASON
    HA_STAYS_ON_NODE = "Warning: the maintenance leaves the guest on its node.", "vmid", "node", "reason"
    HA_STAYS_OFF = "Warning: if its node fails, the guest can't start.", "vmid", "node", *_REASON
    HA_NO_ROOM = "Warning: if its node fails, the guest may not fit elsewhere.", "vmid", "node", *_REASON
    HA_LEAVES_BEHIND = "Warning: a failover loses a part of the configuration.", "vmid", "node", *_REASON
    HA_NODE_UNFIT = "Warning: HA can't start the guest on one of the nodes.", "vmid", "node", *_REASON
    HA_NODE_UNCERTAIN = "Warning: a node may lack what a setting needs.", "vmid", "node", "subject"
    HA_NO_WATCHDOG = "Warning: HA can't use a node, because its watchdog does not work.", "node"
    STORAGE_HAS_GUESTS = "Warning: guests have volumes on the storage that is removed.", "storage"
    BREAKS_DEPENDENTS = "Warning: the change breaks what GET /kvorum/dependents has named.", "effect"
    HA_NO_MAJORITY = "Warning: if the node fails, the others have no majority.", "node", "reason"
    HA_STARTS_WHEN_ARMED = "HA is disarmed, and starts the guest only when it is armed.", "vmid"
    NODE_NOT_SHUT_DOWN = "Warning: the shutdown of the cluster does not reach an offline node.", "node"
    THIRD_VOTE_REMOVED = ("Warning: two nodes remain, and each needs the other for quorum.",)
    IMAGE_NOT_REFRESHED = "Warning: the launch uses a cached image, which may be outdated.", "image"
    CHANGE_PENDING = "Warning: a change takes effect at the guest's next start.", "keys"
    ADDRESS_UNKNOWN = "Warning: the launched VM has shown no address.", "vmid"
    DISK_NOT_BACKED_UP = "Warning: a disk is on no storage, so the backup lacks it.", "drive", "file"

    def __init__(self, meaning: str, *value_names: str) -> None:
        self.meaning = meaning
        self.value_names = value_names

    @property
    def code(self) -> str:
        """The code that clients see."""
        return self.name.lower().replace("_", "-")

    def cause(self, /, **values: str | int) -> Cause:
        """Returns this code with its values. A unit test checks that each caller passes the declared ones."""
        return Cause(code=self.code, values=values)
