"""API methods that show a container's configuration and its subpaths."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, Fields, LoggedIn, Privilege, Where, method
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import pending
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.parameters import ContainerPath
from kvorum.guests.operations.secret_settings import View

_BASE = "/nodes/{node}/lxc/{vmid}"
_AUDIT = Privilege("/vms/{vmid}", "VM.Audit")


class ReadParameters(ContainerPath):
    current: Boolean = Field(
        False,
        description="Show the values that are in effect. By default, pending changes are shown as applied.",
    )
    snapshot: str | None = Field(
        None, description="Show the settings that are saved in the snapshot with this name."
    )


ContainerConfigRow = Annotated[
    dict[str, object],
    Fields(
        {
            "digest": str,
            "cpulimit": str | None,
            "description": str | None,
            "kvorum-trouble": str | None,
            "lxc": list[list[str]] | None,
        },
        others=str | float,
    ),
]
"""A container's settings under their names in its file. ``lxc`` has the key and value of each raw line."""


@method("GET", f"{_BASE}/config", permission=_AUDIT, where=Where.NODE,
        commands=(Command("pct config", "vmid", output="qm_config"),))  # fmt: skip
async def read(ctx: Context, p: ReadParameters) -> ContainerConfigRow:
    """Get a container's settings, its raw ``lxc.*`` lines, and the digest of its configuration.

    The values of variables and the arguments of programs are masked, unless you may change them.
    """
    registry = Registry(ctx.store)
    config = registry.container_config(p.vmid)
    if p.snapshot:
        settings, raw = tree.snapshot(config, p.snapshot).settings, config.document.raw_lines(p.snapshot)
    else:
        shown = config.with_raw_variables_in_env()
        settings, raw = shown.settings if p.current else shown.applied().settings, config.raw
    view = View.of(ctx, config)
    extras = {
        "description": config.document.section_description(p.snapshot or ""),
        "kvorum-trouble": config.fault_summary,
        "lxc": view.raw(raw),
    }
    return {
        **{key: config.schema.shown(key, value) for key, value in view.settings(settings).items()},
        **{key: value for key, value in extras.items() if value},
        "digest": registry.file(p.vmid).digest,
    }


@method("GET", f"{_BASE}/pending", permission=_AUDIT, where=Where.NODE,
        commands=(Command("pct pending", "vmid", output="qm_pending"),))  # fmt: skip
async def read_pending(ctx: Context, p: ContainerPath) -> list[pending.Row]:
    """List a container's settings, each with the value in effect and any pending change."""
    config = Registry(ctx.store).container_config(p.vmid).with_raw_variables_in_env()
    notes = {"description": config.document.description} if config.document.description else {}
    view = View.of(ctx, config)
    return pending.rows(config.schema, view.settings(config.settings) | notes, view.pending(config.pending))


@method("GET", _BASE, permission=LoggedIn())
async def directory(ctx: Context, p: ContainerPath) -> list[dict[str, object]]:
    """List the subpaths of a container."""
    names = (
        *("config", "feature", "firewall", "interfaces", "pending", "resize", "rrd", "rrddata", "status"),
        *("clone", "migrate", "move_volume", "snapshot", "template", "termproxy", "vncwebsocket"),
    )
    return [{"subdir": name} for name in names]
