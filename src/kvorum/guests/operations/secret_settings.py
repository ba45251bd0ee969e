"""Hides a guest's secret settings from callers who may not change them.

Every method that returns settings passes them through a ``View``::

    view = View.of(ctx, config)
    return {key: schema.shown(key, value) for key, value in view.settings(config.settings).items()}

The secrets are a cloud-init password, QEMU's ``args``, and a container's variables and program arguments. A
client may send a mask back, which ``unmasked`` turns into the stored value again.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from kvorum.api.declaration import Context
from kvorum.core.errors import ParameterError
from kvorum.core.stored_secrets import MASK
from kvorum.guests.model.config import GuestConfig, pending
from kvorum.guests.model.config.document import RawLine
from kvorum.guests.model.container_config import environment, program_lines

_COMMAND_LINES = ("lxc.execute.cmd", "lxc.hook.", "lxc.init.cmd")
_LINE = re.compile(r"^([ \t]*([\w.-]+)[ \t]*[:= \t][ \t]*)([^\r\n]*)", re.MULTILINE)
_UNPRIVILEGED = re.compile(r"^unprivileged: 1$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class View:
    """What one caller may see of one guest's settings."""

    is_root: bool
    changes_options: bool
    """Whether the caller has ``VM.Config.Options`` on the guest."""
    is_unprivileged: bool
    """Only root changes the variables of a privileged container."""

    @classmethod
    def of(cls, ctx: Context, config: GuestConfig) -> View:
        """Returns the caller's view of an existing guest, and of its snapshots."""
        changes_options = ctx.allowed(f"/vms/{config.vmid}", "VM.Config.Options")
        return cls(ctx.identity.is_root, changes_options, config.settings.get("unprivileged") == "1")

    @property
    def _sees_variables(self) -> bool:
        return self.is_root or (self.changes_options and self.is_unprivileged)

    def value(self, key: str, value: str) -> str:
        """Returns the value of a setting or of a raw line, with masks. No caller gets ``cipassword``."""
        if key == "cipassword":
            return MASK
        if self.is_root or not value:
            return value
        if key == "args":
            return MASK
        if key == "env" and not self._sees_variables:
            return _names_only(value)
        if key.startswith("lxc.environment"):
            name, equals, _ = RawLine(0, key, value).unquoted.partition("=")
            return f"{name}={MASK}" if equals else value
        if (key == "entrypoint" and not self.changes_options) or key.startswith(_COMMAND_LINES):
            return _program_only(value)
        return value

    def settings(self, settings: Mapping[str, str]) -> dict[str, str]:
        """Returns the settings with masks."""
        return {key: self.value(key, value) for key, value in settings.items()}

    def pending(self, changes: pending.Pending) -> pending.Pending:
        """Returns the pending changes with masks."""
        return replace(
            changes, changes=self.settings(changes.changes), ignored=self.settings(changes.ignored)
        )

    def raw(self, lines: Sequence[RawLine]) -> list[list[str]]:
        """Returns the key and the value of each raw line, with masks."""
        own = program_lines.variables(lines) if self._sees_variables else set()
        return [[each.key, each.value if each in own else self.value(each.key, each.value)] for each in lines]


def masked_file(ctx: Context, vmid: int | None, text: str) -> str:
    """Returns the configuration in a backup of the guest ``vmid``, with masks. Root gets it whole."""
    if ctx.identity.is_root:
        return text
    changes_options = ctx.allowed("/vms" if vmid is None else f"/vms/{vmid}", "VM.Config.Options")
    view = View(False, changes_options, _UNPRIVILEGED.search(text) is not None)
    return _LINE.sub(lambda line: line[1] + view.value(line[2].lower(), line[3]), text)


def unmasked(settings: Mapping[str, str], stored: Mapping[str, str]) -> dict[str, str]:
    """Returns a container's new settings with the ``stored`` values in place of masks.

    Raises ``ParameterError`` for a mask that stands for no stored value.
    """
    result = dict(settings)
    if MASK in (text := settings.get("env", "")):
        given, before = environment.parse(text), environment.parse(stored.get("env", ""))
        masked = [name for name, value in given.items() if value == MASK]
        if unknown := [name for name in masked if name not in before]:
            raise ParameterError({"env": f"'{unknown[0]}' has a mask in place of its value; give the value"})
        result["env"] = environment.render(given | {name: before[name] for name in masked})
    if (text := settings.get("entrypoint", "")).endswith(f" {MASK}"):
        if text != _program_only(stored.get("entrypoint", "")):
            raise ParameterError({"entrypoint": "has a mask in place of its arguments; give the arguments"})
        result["entrypoint"] = stored["entrypoint"]
    return result


def _names_only(text: str) -> str:
    try:
        return environment.render(dict.fromkeys(environment.parse(text), MASK))
    except ValueError:
        return MASK


def _program_only(command: str) -> str:
    program, *arguments = command.split(maxsplit=1) or [""]
    return f"{program} {MASK}" if arguments else command
