"""Runs the commands that Kvorum's messages name, for the crossing walk (``crossing_walk.py``).

A command goes through the command line's own parser, so a wrong name or option is a finding too.
"""

from __future__ import annotations

import random
import re
from collections.abc import Callable
from typing import Any

from crossing_judge import ROUNDING_S, Judge
from crossing_plan import Guest
from crossing_site import Client, Row, Stuck

from kvorum.cli import arguments
from kvorum.cli.main import fill
from kvorum.cli.table import Table
from kvorum.core.errors import KvorumError

_COMMAND = re.compile(r"\b(?:pvesr|qm|pct|ha-manager|pvecm)(?: [\w-]+(?::\d+)?)+")
_CONFIRMATION = "--source-is-off 1"
_RECOVER = "pvesr recover"
_TABLE = Table.load()


def commands_in(message: str) -> list[str]:
    """Returns the commands that a message names. Each ends at a punctuation mark or with its line."""
    return list(dict.fromkeys(_COMMAND.findall(message)))


def request_of(command: str, node: str) -> tuple[str, str, dict[str, Any]]:
    """Returns the verb, the path and the parameters that a command sends if it is typed on ``node``."""
    program, *words = command.split()
    entry, rest = _TABLE.find(program, words)
    return entry.method.verb, *fill(entry.method, arguments.parse(entry, rest, {"node": node}).parameters)


class Remedies:
    """Does what messages say, as an administrator would who knows nothing else."""

    def __init__(self, client: Client, judge: Judge, note: Callable[[str], None]) -> None:
        self._api, self._judge, self._note = client, judge, note
        self.used: set[str] = set()
        """The ids of the copies that guests were started from, or that the walk has deleted."""

    async def type(self, command: str, node: str = "") -> Any:
        """Run a command on a node, or on any healthy one. Raises ``KvorumError``."""
        node = node or self._api.healthy_node()
        self._note(f"  {node}# {command}")
        verb, path, parameters = request_of(command, node)
        return await (self._api.call if verb == "GET" else self._api.run)(verb, path, parameters)

    async def insist(self, command: str) -> None:
        """Run a command. If it is refused, run each command that the refusal names."""
        try:
            await self.type(command)
        except KvorumError as error:
            self._note(f"    refused: {error}")
            for remedy in commands_in(await self._api.explanation(error)):
                await self.type(remedy)

    async def start(self, guest: Guest, message: str, rng: random.Random) -> None:
        """Start a guest with one of the remedies in a message or in the list of problems.

        The guest may lose only the writes that are newer than the copy, as the list of copies dates it.
        """
        vmid = guest.vmid
        self._note(f"  Kvorum says: {message}")
        if not any(each.startswith(_RECOVER) or f" timeline {vmid}" in each for each in commands_in(message)):
            raise Stuck(f"VM {vmid} is off, and this names no remedy: {message}")
        problems = await self._api.get("/cluster/problems")
        texts = [f"{row['message']}\n{row.get('remedy', '')}" for row in problems]
        named = commands_in("\n".join([message, *(text for text in texts if f"{_RECOVER} {vmid}" in text)]))
        try:
            rows = await self.type(f"pvesr copies {vmid}")
            command = rng.choice([command for command in named if command.startswith(_RECOVER)] or [_RECOVER])
            try:
                await self._recover(guest, command, rows)
            except KvorumError:
                rows, id = await self.type(f"pvesr copies {vmid}"), command.split()[3:4]
                if not id or any(id[0] in (row.get("copy"), row.get("job")) for row in rows):
                    raise
                # A run that had begun before the message has replaced the restore point.
                await self._recover(guest, _RECOVER, rows)
        except KvorumError as error:
            raise Stuck(f"the remedy for VM {vmid} does not work: {error}; it was: {message}") from None

    async def _recover(self, guest: Guest, command: str, rows: list[Row]) -> None:
        words, rows = command.split()[2:], [row for row in rows if "copy" in row]
        if len(words) < 2:  # the message leaves the choice to the reader
            dated = [row for row in rows if row["time"] or row.get("primary")]
            complete = [row for row in dated if {*guest.keys} <= {*row["disks"].split()}]
            if not complete:
                raise KvorumError(f"the list has no complete copy: {rows}")
            words[:2] = [str(guest.vmid), complete[0]["copy"], "--node", complete[0]["node"]]
        named = [row for row in rows if words[1] in (row["copy"], row["kind"] == "replica" and row["job"])]
        if "--node" in words:  # several nodes can have a copy with this id
            named = [row for row in named if row["node"] == words[words.index("--node") + 1]]
        if not named:
            raise KvorumError(f"the list lacks the copy {words[1]}: {rows}")
        if not any(row.get("primary") or "in sync" in row.get("note", "") for row in named):
            self._judge.put_at_risk(guest.vmid, named[0]["time"] - ROUNDING_S)
        self.used.add(named[0]["copy"])
        command = " ".join([_RECOVER, *words])
        try:
            await self.type(command)
        except KvorumError as error:
            if _CONFIRMATION not in str(error) or not self._api.away:
                raise
            await self.type(f"{command} {_CONFIRMATION}")
