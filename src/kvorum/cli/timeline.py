"""Carries out the actions of ``qm timeline`` and ``pct timeline``: go back, clone, pin, unpin and delete.

The server plans going back. For the other actions, ``plan`` chooses the operation that the entry's source
has, and says what it does.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any, NamedTuple

from kvorum.cli.ask import NotConfirmed, require_yes
from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CommandFailure
from kvorum.cli.output.human import moment
from kvorum.cli.output.timeline import Json, lost_storage, place_name, places_text

_OPTIONS = {
    "go-back": {"place", "storage", "keep", "start", "source-is-off"},
    "clone": {"place", "storage", "newid"},
    "delete": {"place", "force"},
    "pin": {"place"},
    "unpin": {"place"},
}
"""The actions, each with the options that it takes."""


class Call(NamedTuple):
    """A request, which may start a task."""

    verb: str
    path: str
    parameters: dict[str, str]


class Plan(NamedTuple):
    """What an action does, in words and in requests."""

    text: str
    calls: list[Call]


def action_of(options: Mapping[str, str]) -> str:
    """Returns the action that the options ask for, or "" for the list. Raises ``CommandFailure``."""
    action, *others = [name for name in _OPTIONS if name in options] or [""]
    if others:
        raise CommandFailure(f"--{action} and --{others[0]} exclude each other; choose one")
    for option in options:
        if (takers := [name for name in _OPTIONS if option in _OPTIONS[name]]) and action not in takers:
            raise CommandFailure(f"--{option} needs --{' or --'.join(takers)}")
    return action


def prepare(client: Client, action: str, options: Mapping[str, str]) -> list[Call]:
    """Say what an action does, ask if data is lost, and return its requests. Raises ``CommandFailure``."""
    vmid = quote(options["vmid"])
    if action == "go-back":
        path, request = f"/kvorum/guests/{vmid}/go-back", {"state": options[action]}
        request |= {name: options[name] for name in sorted(_OPTIONS[action] & options.keys())}
        made: Any = client.call("GET", path, request)
        text = plan_text(made, options)
        calls = [Call("POST", path, {**request, "digest": made["digest"]})]
    else:
        backups = str(int(options[action].startswith("backup-")))
        timeline: Any = client.call("GET", f"/kvorum/guests/{vmid}/timeline", {"backups": backups})
        if action == "clone":  # this call refuses an id that is taken
            wanted = {"vmid": options["newid"]} if "newid" in options else {}
            options = {**options, "newid": str(client.call("GET", "/cluster/nextid", wanted))}
        text, calls = plan(timeline, action, options)
    print(text, flush=True)
    if action in ("go-back", "delete") and options.get("yes") != "1":
        if not sys.stdin.isatty():
            raise NotConfirmed("nothing was changed; confirm with --yes")
        require_yes("Go on (yes/no)? ", input)
    return calls


def plan_text(made: Json, options: Mapping[str, str]) -> str:
    """Returns the server's plan for going back, with the losses first."""
    time = moment(made["time"]) if made["time"] else "an unknown time"
    lines = [f"Guest {options['vmid']} goes back to {time}."]
    lines += [each["text"] for each in (*made["loses"], *made["effects"])]
    if "start" in made:
        lines.append(f"It {'runs' if made['start'] else 'is off'} afterwards.")
    if made["confirm_off"] and options.get("source-is-off") != "1":
        nodes = " and ".join(made["confirm_off"])
        lines.append(f"It may still run on {nodes}. Switch that off, and add --source-is-off 1.")
    return "\n".join(lines)


def plan(timeline: Json, action: str, options: Mapping[str, str]) -> Plan:
    """Returns the plan for the entry ``options[action]``. Does no I/O. Raises ``CommandFailure``."""
    id, vmid = options[action], options["vmid"]
    entry = next((each for each in timeline["entries"] if id in (each["id"], each.get("snapshot"))), None)
    if entry is None:
        where = f" (no answer from {places_text(timeline['unseen'])})" if timeline["unseen"] else ""
        raise CommandFailure(f"guest {vmid} has no state '{id}'{where}; leave out --{action} to list the ids")
    if action in ("pin", "unpin"):
        return _Planner(timeline, entry, options).pin(action)
    if (lost := lost_storage(entry)) and options.get("force") != "1":
        raise CommandFailure(f"'{id}' {lost}; add that again, or give it up with --delete {id} --force 1")
    if action not in entry["actions"]:
        raise CommandFailure(f"--{action} does not apply to '{id}': {_obstacle(entry)}")
    if "storage" in options and "copy" in entry:
        raise CommandFailure(f"'{id}' stays on its storages; leave out --storage")
    planner = _Planner(timeline, entry, options)
    return planner.clone() if action == "clone" else planner.delete()


def _obstacle(entry: Json) -> str:
    if "snapshot" in entry:
        return "it is incomplete"
    if "copy" not in entry:
        return "the backup is pinned; use --unpin first"
    return "the guest uses these disks" if entry["copy"].get("primary") else "its replication job needs it"


class _Planner:
    """Plans the actions for one entry."""

    def __init__(self, timeline: Json, entry: Json, options: Mapping[str, str]) -> None:
        self._entry, self._options = entry, options
        self._vmid, self._home = options["vmid"], timeline.get("node", "")
        self._time = moment(entry["time"]) if entry["time"] else "an unknown time"
        self._places = _chosen_places(entry, options.get("place"))
        self._node: str = self._places[0]["node"]
        self._guest = f"/nodes/{self._home}/{timeline.get('type')}/{self._vmid}"
        self._copies = f"/kvorum/copies/{self._vmid}"
        self._copy = {"node": self._node, "copy": entry.get("copy", {}).get("copy", "")}

    def clone(self) -> Plan:
        newid, network = self._options["newid"], "new MAC addresses, but keeps any fixed IP address"
        if name := self._entry.get("snapshot"):
            given = {"snapname": name, "full": "1", **self._given("newid", "storage")}
            call = Call("POST", f"{self._guest}/clone", given)
        elif "copy" in self._entry:
            call, network = (
                Call("POST", f"{self._copies}/clone", {**self._copy, "newid": newid}),
                "no network",
            )
        else:
            call = self._restore({"vmid": newid, "unique": "1", "onboot": "0"})
        text = f"The new guest {newid} on {self._node} gets the state of {self._time}, and stays off."
        return Plan(f"{text}\nIt has {network}.", [call])

    def delete(self) -> Plan:
        if name := self._entry.get("snapshot"):
            calls = [Call("DELETE", f"{self._guest}/snapshot/{name}", self._given("force"))]
        elif "copy" in self._entry:
            calls = [Call("DELETE", self._copies, {**self._copy, **self._given("force")})]
        elif kept := [place for place in self._places if place.get("protected")]:
            raise CommandFailure(
                f"the backup on {places_text(kept)} is pinned; use --unpin first, or choose another --place"
            )
        else:
            calls = self._for_each_backup("DELETE", {})
        is_unique = self._entry["kind"] in ("last-state", "disks")
        text = f"The state of {self._time} on {places_text(self._places)} will be deleted for good."
        return Plan(text + " It may have data that was never replicated." * is_unique, calls)

    def pin(self, action: str) -> Plan:
        if self._entry["kind"] != "backup":
            raise CommandFailure(f"--{action} does not apply to '{self._entry['id']}': it is no backup")
        effect = "stays until you unpin it" if action == "pin" else "may be deleted by its retention"
        calls = self._for_each_backup("PUT", {"protected": str(int(action == "pin"))})
        return Plan(f"The backup of {self._time} on {places_text(self._places)} {effect}.", calls)

    def _for_each_backup(self, verb: str, parameters: dict[str, str]) -> list[Call]:
        paths = (
            f"/nodes/{p['node']}/storage/{p['storage']}/content/{quote(p['volid'])}" for p in self._places
        )
        return [Call(verb, path, parameters) for path in paths]

    def _restore(self, parameters: dict[str, str]) -> Call:
        node, volid = self._node, self._places[0]["volid"]
        parameters |= self._given("storage")
        if volid.partition(":backup/")[2].startswith(("vzdump-lxc-", "ct/")):
            return Call("POST", f"/nodes/{node}/lxc", {"ostemplate": volid, "restore": "1", **parameters})
        return Call("POST", f"/nodes/{node}/qemu", {"archive": volid, **parameters})

    def _given(self, *names: str) -> dict[str, str]:
        return {name: self._options[name] for name in names if name in self._options}


def _chosen_places(entry: Json, wanted: str | None) -> list[Json]:
    names = ((place, place_name(place)) for place in entry["places"])
    if chosen := [place for place, name in names if wanted in (None, name, *name.split("/"))]:
        return chosen
    raise CommandFailure(f"'{entry['id']}' is not on '{wanted}', only on {places_text(entry['places'])}")
