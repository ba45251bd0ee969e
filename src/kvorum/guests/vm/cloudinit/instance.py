"""Decides a guest's instance id. Cloud-init sets a guest up again whenever this id changes. Does no I/O.

The id is a hash of the user data and the network data, as the guest's own settings give them. The node's name
servers are not part of it. So every node and every release computes the same id, and nothing is stored.

The setting ``kvorum-instance-id`` overrides this for a guest that came with an id, and for a clone. It holds
the id, and the hash of the data for which the id counts. Other data get an id that is derived from both.
"""

from __future__ import annotations

import hashlib
import json
import re
import uuid

from kvorum.guests.model.config.values import words
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.cloud import INSTANCE_KEY, Instance
from kvorum.guests.vm.cloudinit import documents
from kvorum.guests.vm.cloudinit.disc import Disc
from kvorum.guests.vm.cloudinit.settings import Cloud, affects_drive, written_settings

NEW_INSTANCE = (
    "If the VM has run on Proxmox VE, cloud-init takes it for a new machine: it makes new SSH host keys, and "
    "sets the password and the network again"
)
"""The consequence of a lost instance id, for warnings."""
_ID_LINE = re.compile(r"""^instance-id:[ \t]*["']?([^\s"']+)""", re.MULTILINE)


def instance_id(cloud: Cloud, texts: documents.Texts) -> str:
    """Returns the id. ``texts`` has the user data and the network data, without the node's name servers."""
    digest, stored = _hash(texts["user"], texts["network"]), cloud.instance
    if stored is None:
        return _as_id(cloud.kind, digest)
    if digest.startswith(stored.settings):
        return stored.id
    return _as_id(cloud.kind, _hash(stored.id, digest))


def with_instance(config: VmConfig, id: str, texts: documents.Texts) -> VmConfig:
    """Returns the configuration in which the guest has this id as long as its data are ``texts``."""
    return config.edit({INSTANCE_KEY: str(Instance(id, _hash(texts["user"], texts["network"])[:16]))})


def with_new_id(clone: VmConfig) -> VmConfig:
    """Returns a clone's configuration with an id of its own."""
    return clone.edit({INSTANCE_KEY: str(uuid.uuid4())})


def foreign_id(disc: Disc) -> str:
    """Returns the id on a drive that Kvorum has not written, or an empty string."""
    kind = "nocloud" if disc.label.lower() == "cidata" else "configdrive2"
    texts = {key: disc.files.get(path, "") for key, path in documents.PATHS[kind].items()}
    try:
        if kind == "nocloud" and (match := _ID_LINE.search(texts["meta"])):
            id = match[1]
        else:
            id = json.loads(texts["meta"])["instance-id" if kind == "nocloud" else "uuid"]
        id = Instance.parse(id).id
    except (ValueError, KeyError, TypeError):
        return ""
    # Releases up to 0.3 did not sign their drives, but their id is the hash of the drive's own files.
    return "" if disc.is_ours or id == _as_id(kind, _hash(texts["user"], texts["network"])) else id


def as_on_foreign_drive(config: VmConfig) -> VmConfig:
    """Returns the settings from which Proxmox VE has last written the drive.

    There, the section lists the old values of the settings that have changed since, and the ``added`` keys.
    """
    old = written_settings(config)
    added = frozenset(filter(affects_drive, words(old.get("added", ""))))
    return config.edit({key: value for key, value in old.items() if affects_drive(key)}, added)


def _hash(*texts: str) -> str:
    return hashlib.sha256("\0".join(texts).encode()).hexdigest()


def _as_id(kind: str, digest: str) -> str:
    return digest[:40] if kind == "nocloud" else str(uuid.UUID(digest[:32]))
