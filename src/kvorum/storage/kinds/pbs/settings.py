"""Declares and checks the settings of a ``pbs`` storage. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping

from kvorum.storage.entry import StorageEntry
from kvorum.storage.kinds.directory.storage import PRUNE_BACKUPS
from kvorum.storage.kinds.network.settings import SERVER, fingerprint_error, host, server_error
from kvorum.storage.kinds.pbs.server import ANSWER_DEADLINE_S, PORT, Server
from kvorum.storage.model import (
    MAX_PROTECTED_BACKUPS,
    RESTRICT_DELETION,
    InvalidSetting,
    Scan,
    Secret,
    Setting,
)

KEY, MASTER_KEY = "encryption-key", "master-pubkey"
_LOGIN = ("server", "port", "username", "password", "fingerprint")
SETTINGS = (
    SERVER,
    Setting(
        "username", required=True, label="User or API token", example="backup@pbs!kvorum",
        description="A user of the backup server, such as backup@pbs, or the name of an API token.",
    ),
    Setting(
        "fingerprint", label="Fingerprint",
        description="The SHA-256 fingerprint from the server's dashboard. It is not needed if the nodes "
        "trust the server's certificate.",
    ),
    Setting(
        "datastore", required=True, fixed=True, label="Datastore", example="store1",
        description="The datastore's name on the backup server.",
        scan=Scan("pbs", "store", tuple((key, key) for key in _LOGIN)),
    ),
    Setting(
        "namespace", label="Namespace", example="cluster1",
        description="An existing namespace in the datastore. Give each cluster its own.",
    ),
    Setting(
        KEY, label="Encryption", is_key=True,
        description="The nodes encrypt new backups with this key. Keep a copy outside the cluster, because "
        "nobody can restore them without it.",
    ),
    Setting(MASTER_KEY),
    Setting(
        "port", int, label="Port", advanced=True, default=str(PORT),
        description="The port of the backup server.",
    ),
    PRUNE_BACKUPS,
    RESTRICT_DELETION,
    MAX_PROTECTED_BACKUPS,
    Setting("shared", bool),  # is accepted, but a storage on a server is always shared
)  # fmt: skip
PASSWORD = Secret(
    "password", "The user's password, or the token's secret.", "Password or secret", ("username",), bare=True
)

_NAME = r"[A-Za-z0-9_][A-Za-z0-9._-]*"
_FORMS = {
    "username": (rf"[^\s:/]+@{_NAME}(?:!{_NAME})?", "USER@REALM, or USER@REALM!TOKEN"),
    "datastore": (_NAME, "the name of a datastore, such as store1"),
    "namespace": (rf"(?:{_NAME}(?:/{_NAME}){{0,7}})?", "up to 8 names, separated by '/'"),
}


def invalid_setting(entry: StorageEntry) -> InvalidSetting | None:
    """Returns the first error in the settings. A key's value is never repeated."""
    options = entry.options
    if not re.fullmatch(r"1|[0-9A-Fa-f]{2}(?::[0-9A-Fa-f]{2}){1,31}", options.get(KEY, "1")):
        return InvalidSetting(KEY, "it is not valid", f"a key's fingerprint; 'pvesm set --{KEY}' writes it")
    if invalid := server_error(entry) or fingerprint_error(entry):
        return invalid
    for key, (form, allowed) in _FORMS.items():
        if not re.fullmatch(form, value := options.get(key, "")):
            return InvalidSetting(key, f"'{value}' is not valid" if value else "it is missing", allowed)
    port = options.get("port", str(PORT))
    if not re.fullmatch(r"[0-9]{1,5}", port) or not 0 < int(port) < 1 << 16:
        return InvalidSetting("port", f"'{port}' is not a port", "1 to 65535")
    return None


def server_of(options: Mapping[str, str], password: str, storage: str = "", folder: str = "") -> Server:
    """Returns the server that valid settings describe."""
    return Server(
        storage=storage, host=host(options["server"]), port=int(options.get("port", PORT)),
        datastore=options.get("datastore", ""), namespace=options.get("namespace", ""),
        username=options["username"], password=password, fingerprint=options.get("fingerprint", ""),
        folder=folder, patience_s=ANSWER_DEADLINE_S,
    )  # fmt: skip
