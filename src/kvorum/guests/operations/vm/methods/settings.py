"""Defines the parameters of the methods that create and change guests."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

from pydantic import Field

from kvorum.api.declaration import Boolean, NodeName, StorageName, Vmid
from kvorum.guests.lifecycle.power import SHUTDOWN
from kvorum.guests.operations.parameters import (
    SettingsChange,
    SkipLock,
    VmPath,
    WithSettings,
    own_names,
    refused,
    with_settings,
)
from kvorum.guests.operations.restoring import ARCHIVE_NODE, LIVE_RESTORE, UNIQUE
from kvorum.guests.operations.sizes import MustFit


class CreateBase(WithSettings):
    """The parameters for creating or restoring a guest."""

    node: NodeName = Field(description="The node that the VM is created on.")
    vmid: Vmid = Field(description="The id that the VM gets.")
    start: Boolean = Field(False, description="Start the VM as soon as it is created or restored.")
    must_fit: MustFit = False
    storage: StorageName | None = Field(
        None, description="The storage for restored disks. Only with 'archive'."
    )
    pool: str | None = Field(None, description="An existing pool that the VM becomes a member of.")
    unique: Boolean | None = Field(None, description=f"{UNIQUE} Only with 'archive'.")
    bwlimit: int | None = Field(
        None,
        ge=0,
        description=(
            "The speed limit for restoring or importing disks, in KiB/s, instead of the configured one. 0: "
            "no limit. Only privileged users can exceed the configured limit."
        ),
    )
    archive: str | None = Field(
        None, description="The volume id of the backup to restore. Root may also use the path of a file."
    )
    archive_node: NodeName | None = Field(None, alias="archive-node", description=ARCHIVE_NODE)
    shutdown: Boolean = Field(False, description=SHUTDOWN)
    force: Boolean = Field(
        False, description="Let the restore replace a stopped VM that has this VMID. Only with 'archive'."
    )
    live_restore: Boolean = Field(False, alias="live-restore", description=LIVE_RESTORE)
    ha_managed: Annotated[Boolean, refused("create the VM, then run 'ha-manager add vm:VMID'")] = Field(
        False, alias="ha-managed", description="Not supported here: use 'ha-manager add vm:VMID'."
    )


class ConfigBase(SettingsChange, VmPath):
    """The parameters for changing a guest's configuration."""

    skiplock: SkipLock = False
    must_fit: MustFit = False
    force: Boolean = Field(
        False, description="Delete the volumes of removed disks instead of keeping them as unused disks."
    )
    background_delay: int | None = Field(
        None, ge=1, le=30, description="Has no effect: the task's id is always returned at once."
    )


if TYPE_CHECKING:
    CreateParameters = CreateBase
    ConfigParameters = ConfigBase
else:
    CreateParameters = with_settings(CreateBase)
    ConfigParameters = with_settings(ConfigBase)

CREATE_OWN = own_names(CreateBase)
CONFIG_OWN = own_names(ConfigBase)
"""The names of the parameters that are not guest settings, such as ``digest``."""
