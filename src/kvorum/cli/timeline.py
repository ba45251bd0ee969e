"""Carries out the actions of ``qm timeline`` and ``pct timeline``: go back, clone, pin, unpin and delete.

``plan`` chooses the operation that the entry's source has, and says what it does. The operation checks the
request before it changes anything, and shuts the guest down itself.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any, NamedTuple

from kvorum.cli.ask import NotConfirmed, require_yes
from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CommandFailure
from kvorum.cli.output.human import moment
from kvorum.cli.output.timeline import Json, place_name, places_text

_OPTIONS = {
    "go-back": {"place", "storage", "start", "source-is-off"},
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
    vmid, backups = quote(options["vmid"]), str(int(options[action].startswith("backup-")))
    timeline: Any = client.call("GET", f"/kvorum/guests/{vmid}/timeline", {"backups": backups})
    runs, node = False, timeline.get("node")
    is_seen = all(each.get("node") != node or "storage" in each for each in timeline["unseen"])
    if action == "go-back" and node and is_seen:
        status: Any = client.call("GET", f"/nodes/{node}/{timeline['type']}/{vmid}/status/current", {})
        runs = status["status"] != "stopped"
    if action == "clone":  # this call refuses an id that is taken
        wanted = {"vmid": options["newid"]} if "newid" in options else {}
        options = {**options, "newid": str(client.call("GET", "/cluster/nextid", wanted))}
    text, calls = plan(timeline, action, options, runs=runs)
    print(text, flush=True)
    if action in ("go-back", "delete") and options.get("yes") != "1":
        if not sys.stdin.isatty():
            raise NotConfirmed("nothing was changed; confirm with --yes")
        require_yes("Go on (yes/no)? ", input)
    return calls


def plan(timeline: Json, action: str, options: Mapping[str, str], *, runs: bool = False) -> Plan:
    """Returns the plan for the entry ``options[action]``. Does no I/O. Raises ``CommandFailure``."""
    id, vmid = options[action], options["vmid"]
    entry = next((each for each in timeline["entries"] if each["id"] == id), None)
    if entry is None:
        where = f" (no answer from {places_text(timeline['unseen'])})" if timeline["unseen"] else ""
        raise CommandFailure(f"guest {vmid} has no state '{id}'{where}; leave out --{action} to list the ids")
    if action in ("pin", "unpin"):
        return _Planner(timeline, entry, options).pin(action)
    if action not in entry["actions"]:
        raise CommandFailure(f"--{action} does not apply to '{id}': {_obstacle(entry, action)}")
    if "storage" in options and ("copy" in entry or ("snapshot" in entry and action == "go-back")):
        raise CommandFailure(f"'{id}' stays on its storages; leave out --storage")
    planner = _Planner(timeline, entry, options)
    if action == "go-back":
        return planner.go_back(runs)
    return planner.clone() if action == "clone" else planner.delete()


def _obstacle(entry: Json, action: str) -> str:
    if "snapshot" in entry:
        return "a template can only be cloned" if "clone" in entry["actions"] else "it is incomplete"
    if action == "go-back":
        return (
            "it is of an earlier guest with this id; use --clone" if entry.get("earlier") else "it is in sync"
        )
    if "copy" not in entry:
        return "the backup is pinned; use --unpin first"
    return "the guest uses these disks" if entry["copy"].get("primary") else "its replication job needs it"


class _Planner:
    """Plans the actions for one entry."""

    def __init__(self, timeline: Json, entry: Json, options: Mapping[str, str]) -> None:
        self._timeline, self._entry, self._options = timeline, entry, options
        self._vmid, self._home = options["vmid"], timeline.get("node", "")
        self._time = moment(entry["time"]) if entry["time"] else "an unknown time"
        self._places = _chosen_places(entry, options.get("place"))
        self._node: str = self._places[0]["node"]
        self._guest = f"/nodes/{self._home}/{timeline.get('type')}/{self._vmid}"
        self._copies = f"/kvorum/copies/{self._vmid}"
        self._copy = {"node": self._node, "copy": entry.get("copy", {}).get("copy", "")}

    def go_back(self, runs: bool) -> Plan:
        entry, home = self._entry, self._home
        start = self._options.get("start", str(int(runs or "source-is-off" in self._options)))
        is_stopped = "snapshot" in entry or ("copy" in entry and "failure" in self._timeline and start == "1")
        # Kvorum 0.4 lacks some of these parameters, so only those that are set are sent.
        wishes = {"shutdown": runs and not is_stopped, "start": start == "1"}
        power = {name: "1" for name, is_set in wishes.items() if is_set}
        count = sum("snapshot" in each for each in self._timeline["entries"])
        if "snapshot" in entry:
            loss = "All later changes of its disks and settings are lost."
            call = Call("POST", f"{self._guest}/snapshot/{entry['snapshot']}/rollback", {"start": start})
        elif entry.get("in_place"):
            loss = "Its present disks are first saved as a restore point, which the job keeps for a day."
            path = f"/kvorum/nodes/{home}/replication/{entry['copy']['job']}/rollback"
            call = Call("POST", path, {"point": self._copy["copy"], **power})
        elif "copy" in entry:
            loss = f"It will be on {self._node}. Its present disks stay on {home}."
            lacks = entry["copy"].get("lacks", "").split()
            if disks := ", ".join(key for key in lacks if key != "snapshots"):
                loss += f" The copy lacks: {disks}."
            if count and entry["copy"]["kind"] not in ("replica", "disks"):
                loss += f" It loses its snapshots ({count})."
            elif "snapshots" in lacks:
                loss += " It loses the snapshots that the copy lacks."
            given = {**self._copy, **power, "start": start, **self._given("source-is-off")}
            call = Call("POST", f"{self._copies}/recover", given)
        else:
            loss = "All later changes of its disks and settings are lost"
            loss += f", and so are its snapshots ({count})." if count else "."
            if "storage" not in self._options:
                loss += " Its disks go to the storages that they had then, unless you add --storage."
            if keys := ", ".join(entry.get("detaches", ())):
                loss += f" Backups leave out {keys}: that data stays, but you may have to attach it again."
            call = self._restore(
                home or self._node, {"vmid": self._vmid, "force": str(int(bool(home))), **power}
            )
        first = f"is {'stopped' if is_stopped else 'shut down'} first, and " * runs
        then = "runs" if start == "1" or entry.get("memory") else "is off"
        loss = loss if home else f"It is created again on {self._node}."
        if len(self._places) > 1:
            read, other = map(place_name, self._places[:2])
            loss += f"\nIt is restored from {read}; '--place {other}' takes the other copy."
        return Plan(
            f"Guest {self._vmid} goes back to {self._time}. {loss}\nIt {first}{then} afterwards.", [call]
        )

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
            call = self._restore(self._node, {"vmid": newid, "unique": "1", "onboot": "0"})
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
        text = f"The state of {self._time} on {places_text(self._places)} is deleted for good."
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

    def _restore(self, node: str, parameters: dict[str, str]) -> Call:
        volid = self._places[0]["volid"]
        parameters |= self._given("storage") | ({} if node == self._node else {"archive-node": self._node})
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
