"""Changes single variables of a container, and says what a change of ``env`` does to the others."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Sequence
from dataclasses import dataclass, replace

from kvorum.api.declaration import Context
from kvorum.core.errors import ParameterError
from kvorum.core.plain_text import listed, stripped, visible
from kvorum.guests.container import image_roots
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.model.config.changes import ConfigChange
from kvorum.guests.model.container_config import ROOT, ContainerConfig, environment
from kvorum.guests.model.gate import Kind
from kvorum.guests.operations.parameters import LONGEST_SETTING
from kvorum.guests.operations.rights import Request, check_rights

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class VariableChange:
    """One request's ``set-env`` and ``unset-env``. Both are empty if it sets or deletes all of ``env``."""

    ctx: Context
    given: Sequence[str]
    removed: Sequence[str]

    async def added_to(self, change: ConfigChange, config: ContainerConfig) -> ConfigChange:
        """Returns the change with the new ``env``, and warns the caller. Raises ``KvorumError``.

        Call this under the guest's gate, so that two requests for different variables both count.
        """
        before = config.applied().env
        if self.given or self.removed:
            if "env" in {*change.changes, *change.delete, *change.revert}:
                raise ParameterError({"env": "can't be changed together with 'set-env' or 'unset-env'"})
            if text := self._edited(before):
                change = replace(change, changes={**change.changes, "env": text})
            else:
                change = replace(change, delete=change.delete | {"env"})
        text = change.changes.get("env", "")
        check_rights(self.ctx, Request(Kind.CONFIGURE, config.vmid, config, chosen={"env": text}))
        after = environment.parse(text)
        if text and (lost := sorted(before.keys() - after.keys() - {*self.removed})):
            self.ctx.warnings.append(
                f"env: {config.label} loses {listed(lost, 50)}; --set-env NAME=VALUE keeps the others"
            )
        raw = {
            line.unquoted.partition("=")[0] for line in config.raw if line.key.startswith("lxc.environment")
        }
        if names := sorted(raw & {*self.removed, *(each.partition("=")[0] for each in self.given)}):
            raise ParameterError({"env": f"raw lines overrule {listed(names)}; ask root to remove them"})
        if names := sorted(raw & after.keys()):
            self.ctx.warnings.append(f"env: raw lines overrule {listed(names)}; ask root to remove them")
        if unknown := sorted({*self.removed} - before.keys()):
            if kept := sorted({*unknown} & await _image_variables(self.ctx, config)):
                reason = "an image's variable can't be removed; give it another value with --set-env"
                raise ParameterError({"unset-env": f"{visible(listed(kept))}: {reason}"})
            self.ctx.warnings.append(f"unset-env: {config.label} has no {visible(listed(unknown))}")
        return change

    def _edited(self, before: dict[str, str]) -> str:
        removed = {*self.removed}
        after = {name: value for name, value in before.items() if name not in removed}
        for each in self.given:
            name, _, value = each.partition("=")
            if not environment.is_variable(each):
                reason = "is not one NAME=VALUE on one line; give the option once for each variable"
                raise ParameterError(
                    {"set-env": f"the text that begins with '{visible(name[:80])}' {reason}"}
                )
            if name in removed:
                raise ParameterError({"set-env": f"can't set '{name}' and remove it at the same time"})
            after[name] = value
        text = environment.render(after)
        if len(text) > max(LONGEST_SETTING, len(environment.render(before))):
            raise ParameterError(
                {"set-env": f"'env' would have {len(text)} characters; at most {LONGEST_SETTING} are allowed"}
            )
        if altered := sorted(after.items() - environment.parse(stripped(text)).items()):
            reason = r"remove the blank at its end, or the '\0' in it"
            raise ParameterError({"env": f"the file can't hold the value of '{altered[0][0]}'; {reason}"})
        return text


async def _image_variables(ctx: Context, config: ContainerConfig) -> set[str]:
    """Returns the names of all variables with which a container from an image would start."""
    if not config.may_have_image or ROOT not in config.disks:
        return set()
    async with contextlib.AsyncExitStack() as stack:
        volumes = ctx.service(ContainerVolumes)
        if (attachment := volumes.attachment(config.vmid)) is None:
            attachment = await stack.enter_async_context(volumes.connected(config, [ROOT]))
            await attachment.mount(config, log.info)
        if (root := attachment.mounted.get(ROOT)) is None:
            return set()
        return {*(await image_roots.with_image_values(config.applied(), root, log.info)).env}
