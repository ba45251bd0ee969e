"""API methods that show a VM's configuration."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    Fields,
    Privilege,
    Where,
    method,
)
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import pending
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.vm_config import VmConfig, options
from kvorum.guests.operations.parameters import VmPath
from kvorum.guests.operations.secret_settings import View

BASE = "/nodes/{node}/qemu/{vmid}"


class ReadParameters(VmPath):
    current: Boolean = Field(
        False,
        description=(
            "Show the values that are in effect. By default, pending changes are shown as if they were "
            "applied."
        ),
    )
    snapshot: str | None = Field(
        None, description="Show the settings that are saved in the snapshot with this name."
    )


ConfigRow = Annotated[
    dict[str, object],
    Fields({"digest": str, "description": str | None, "kvorum-trouble": str | None}, others=str | float),
]
"""A VM's settings under their names in its file."""


@method("GET", f"{BASE}/config", permission=Privilege("/vms/{vmid}", "VM.Audit"), where=Where.NODE,
        commands=(Command("qm config", "vmid", output="qm_config"),))  # fmt: skip
async def read(ctx: Context, p: ReadParameters) -> ConfigRow:
    """Get a VM's settings and the digest of its configuration. Secrets are masked."""
    registry = Registry(ctx.store)
    file = registry.file(p.vmid)
    config = registry.vm_config(p.vmid)
    if p.snapshot:
        settings = snapshot_config(config, p.snapshot).settings
        description = config.document.section_description(p.snapshot)
    else:
        description = config.document.description
        settings = config.settings if p.current else config.applied().settings
    faults = {"kvorum-trouble": config.fault_summary} if config.fault_summary else {}
    settings = View.of(ctx, config).settings(settings)
    return {**shown_settings(settings, _as_written(description)), **faults, "digest": file.digest}


@method("GET", f"{BASE}/pending", permission=Privilege("/vms/{vmid}", "VM.Audit"), where=Where.NODE,
        commands=(Command("qm pending", "vmid", output="qm_pending"),))  # fmt: skip
async def read_pending(ctx: Context, p: VmPath) -> list[pending.Row]:
    """List a VM's settings, each with the value in effect and any pending change."""
    config = Registry(ctx.store).vm_config(p.vmid)
    description = _as_written(config.document.description)
    notes = {"description": description} if description else {}
    view = View.of(ctx, config)
    return pending.rows(config.schema, view.settings(config.settings) | notes, view.pending(config.pending))


def _as_written(description: str) -> str:
    """Returns a VM's notes without the file's last line end, because Terraform compares them with its own."""
    return description.removesuffix("\n")


def snapshot_config(config: VmConfig, snapshot: str) -> VmConfig:
    """Returns the configuration stored in a snapshot. Raises ``GuestError`` if there is no such snapshot."""
    settings = tree.snapshot(config, snapshot).settings
    return VmConfig.parse(config.vmid, "", config.document.file).edit(settings)


def shown_settings(settings: Mapping[str, str], description: str) -> dict[str, object]:
    """Returns the settings and the description, converted to the API's types."""
    values = {key: options.SCHEMA.shown(key, value) for key, value in settings.items()}
    return {**values, **({"description": description} if description else {})}
