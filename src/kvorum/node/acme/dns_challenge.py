"""Publishes the TXT record of a dns-01 challenge through a provider's script of acme.sh.

    async with record(script, "_acme-challenge.example.com", value, folder, log):
        ...  # the CA looks the record up

The script runs in a sandbox as ``nobody``. ``dns_challenge.sh`` hands it the plugin's settings.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from kvorum.api.declaration import TaskLog
from kvorum.core import programs, sandbox_launcher
from kvorum.core.connection_errors import describe, excerpt, login_secrets, url_secrets
from kvorum.core.errors import KvorumError
from kvorum.core.programs import DEVNULL
from kvorum.core.sandbox import Sandbox
from kvorum.node.acme import providers
from kvorum.node.acme.plugins import Plugin

DEADLINE_S = 900.0
"""The limit for one run of a script. Some providers' scripts wait for minutes until a change is applied."""
REMOVAL_AFTER_STOP_S = 15.0
"""The limit for a record's removal after the task was stopped."""
_DRIVER = Path(__file__).with_suffix(".sh")
_SYSTEM = ("/etc/alternatives", "/etc/ssl/certs", "/etc/ssl/openssl.cnf")
_MAX_OUTPUT_BYTES = 1 << 16
_SHORTEST_SECRET = 4


@dataclass(frozen=True, slots=True)
class Script:
    """A provider's script with everything that it gets."""

    plugin: Plugin
    files: Mapping[str, bytes] = field(repr=False)
    """The content of the files that settings name, by the setting's name."""
    proxy: str = field(repr=False)
    own_text: str = field(repr=False)
    """The administrator's script, or "" for the package's."""

    @property
    def secrets(self) -> list[str]:
        """The texts that no message may contain."""
        values = [value for value in self.plugin.settings.values() if len(value) >= _SHORTEST_SECRET]
        logins = (text for pair in itertools.permutations(values, 2) for text in login_secrets(*pair))
        in_files = (word for data in self.files.values() for word in data.decode(errors="replace").split('"'))
        return [*values, *logins, *(word for word in in_files if len(word) > 15), *url_secrets(self.proxy)]


@contextlib.asynccontextmanager
async def record(script: Script, name: str, value: str, parent: Path, log: TaskLog) -> AsyncIterator[None]:
    """Keep a TXT record while the block runs. Raises ``KvorumError`` if it can't be added.

    The script's files are below ``parent``, which should be in memory. A failed removal is only a warning.
    """
    folder = await asyncio.to_thread(_prepare, parent, {**script.files, "own.sh": script.own_text.encode()})
    is_added, deadline_s = False, DEADLINE_S
    try:
        log.line(f"Adding the TXT record {name} through the plugin '{script.plugin.id}'")
        await _run(script, folder, ("add", name, value), DEADLINE_S)
        is_added = True
        yield
    except asyncio.CancelledError:
        is_added, deadline_s = True, REMOVAL_AFTER_STOP_S  # a script that was killed may have added it
        raise
    finally:
        try:
            if is_added:
                log.line(f"Removing the TXT record {name}")
                await _run(script, folder, ("rm", name, value), deadline_s)
        except KvorumError as error:
            log.warn(f"{error}. If the record is still there, remove it at the provider.")
        finally:
            shutil.rmtree(folder, ignore_errors=True)


def _prepare(parent: Path, files: Mapping[str, bytes]) -> Path:
    parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(dir=parent))
    for name, data in files.items():
        (folder / name).write_bytes(data)
    if sandbox_launcher.may_confine():
        for path in (folder, *folder.iterdir()):
            os.chown(path, sandbox_launcher.NOBODY, sandbox_launcher.NOBODY)
    return folder


async def _run(script: Script, folder: Path, call: tuple[str, str, str], deadline_s: float) -> None:
    plugin = script.plugin
    settings = {**plugin.settings, **{name: str(folder / name) for name in script.files}}
    settings |= dict.fromkeys(("http_proxy", "https_proxy"), script.proxy)
    box = Sandbox(
        memory_bytes=1 << 30, reads=(*_SYSTEM, providers.FOLDER), writes=(folder,), has_network=True
    )
    try:
        driver = await asyncio.to_thread(_DRIVER.read_text)
        words = ["dash", "-c", driver, "acme.sh", str(providers.FOLDER), str(folder), plugin.api, *call]
        async with asyncio.timeout(deadline_s):
            lines = "".join(f"{name}\n{value}\n" for name, value in settings.items())
            result = await programs.run(
                box.command(words), None, lines.encode(), tail_bytes=_MAX_OUTPUT_BYTES, stdout=DEVNULL
            )
        status, output = result.status, result.errors
        # The secrets go first, because cutting the text could leave a part of one.
        reason = excerpt(output, script.secrets, _MAX_OUTPUT_BYTES)[-500:] or f"it ended with status {status}"
    except OSError as error:
        status, reason = 1, describe(error)
    if status:
        verb = "add" if call[0] == "add" else "remove"
        raise KvorumError(f"the plugin '{plugin.id}' could not {verb} the TXT record {call[1]}: {reason}")
