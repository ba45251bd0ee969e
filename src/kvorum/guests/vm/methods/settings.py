"""Defines the parameters of the methods that create and change guests."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Annotated

from pydantic import Field, model_validator

from kvorum.core.errors import ParameterError
from kvorum.guests.parameters import SkipLock, VmPath, refused, with_settings
from kvorum.guests.restoring import LIVE_RESTORE
from kvorum.interface import Boolean, NodeName, Parameters, StorageName, Vmid


class WithSettings(Parameters):
    """The base class for parameters that include a guest's settings."""

    @model_validator(mode="before")
    @classmethod
    def _no_unused(cls, values: dict[str, object]) -> dict[str, object]:
        """Raise ``ParameterError`` if the request sets ``unused0``, ``unused1``, and so on.

        The API documents these settings, but only Kvorum itself may set them.
        """
        if unused_keys := sorted(name for name in values if re.fullmatch(r"unused\d+", name)):
            reason = (
                "is set by the node; run 'qm disk rescan' to find volumes of the VM that are not attached"
            )
            raise ParameterError(dict.fromkeys(unused_keys, reason))
        return values


class CreateBase(WithSettings):
    """The parameters for creating or restoring a guest."""

    node: NodeName = Field(description="The node that the VM is created on.")
    vmid: Vmid = Field(description="The id that the VM gets.")
    start: Boolean = Field(False, description="Start the VM as soon as it is created or restored.")
    storage: StorageName | None = Field(
        None, description="The storage for restored disks. Only with 'archive'."
    )
    pool: str | None = Field(None, description="An existing pool that the VM becomes a member of.")
    unique: Boolean = Field(
        False, description="Give the VM new MAC addresses and a new SMBIOS UUID. Only with 'archive'."
    )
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
    force: Boolean = Field(
        False, description="Let the restore replace a stopped VM that has this VMID. Only with 'archive'."
    )
    live_restore: Boolean = Field(False, alias="live-restore", description=LIVE_RESTORE)
    ha_managed: Annotated[Boolean, refused("create the VM, then run 'ha-manager add vm:VMID'")] = Field(
        False, alias="ha-managed", description="Not supported here: use 'ha-manager add vm:VMID'."
    )


class ConfigBase(WithSettings, VmPath):
    """The parameters for changing a guest's configuration."""

    delete: str | None = Field(
        None, description="The names of the settings to remove, separated by commas, such as net1,tags."
    )
    revert: str | None = Field(
        None,
        description="The names of the settings whose pending changes are discarded, separated by commas.",
    )
    digest: str | None = Field(
        None, description="Refuse the change if the configuration no longer has this SHA-1 digest."
    )
    skiplock: SkipLock = False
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

CREATE_OWN = frozenset(field.alias or name for name, field in CreateBase.model_fields.items())
CONFIG_OWN = frozenset(field.alias or name for name, field in ConfigBase.model_fields.items())
"""The names of the parameters that are not guest settings, such as ``digest``."""
