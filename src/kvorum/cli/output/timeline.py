"""Prints a guest's timeline."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from kvorum.cli.arguments import Presentation
from kvorum.cli.failures import CommandFailure
from kvorum.cli.output.human import moment, size

Json = Mapping[str, Any]
_UNSEEN = {"offline": "is offline", "silent": "does not answer"}
_NOTES_WIDTH = 60


def listing(value: Any, presentation: Presentation) -> str:
    """``qm timeline``: one line for each entry, and one for each node or storage that is missing."""
    rows = [_row(entry) for entry in value["entries"]]
    if rows and presentation.header:
        rows.insert(0, ("ID", "Time", "Kind", "Place", "Size", "Notes"))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
    lines += [f"Not listed: {place_name(each)} {_UNSEEN[each['reason']]}." for each in value["unseen"]]
    if value.get("hidden") and (lines or "node" in value):
        lines.append("Not listed: any backups on storages for which you have no right.")
    if "failure" in value:
        lines.append(f"A disk on {value['node']} has failed: {value['failure']}.")
    if not lines and "node" not in value:
        raise CommandFailure("no guest, replica or backup has this id; check the VMID")
    return "\n".join(lines) or "There is no earlier state yet."


def place_name(place: Json) -> str:
    """Returns ``n1`` for a node, ``nas`` for a shared storage, or ``n1/local``."""
    return "/".join(filter(None, (None if place.get("shared") else place.get("node"), place.get("storage"))))


def places_text(places: Sequence[Json]) -> str:
    """Returns a phrase such as ``n1/local and n2/local``."""
    return " and ".join(sorted(map(place_name, places)))


def lost_storage(entry: Json) -> str:
    """Returns the phrase for a snapshot on a storage that is removed, or ""."""
    return "".join(f"needs the removed storage '{each}'" for each in entry.get("removed_storages", ())[:1])


def _row(entry: Json) -> tuple[str, ...]:
    space = "<= " * bool(entry.get("at_most")) + size(entry["size"]) if entry["size"] else "-"
    time, kind = moment(entry["time"]) if entry["time"] else "-", _kind(entry)
    return (
        entry["id"],
        time,
        kind,
        places_text(entry["places"]),
        space,
        "; ".join(filter(None, _notes(entry))),
    )


def _kind(entry: Json) -> str:
    """Returns the manual's word for an entry."""
    kind: str = entry["kind"]
    if kind in ("snapshot", "backup"):
        return kind
    return replica_word(kind, entry.get("copy", {}).get("origin"))


def replica_word(kind: str, origin: str | None) -> str:
    """Returns the manual's word for a replica with the API's ``kind`` and ``origin``."""
    return "kept replica" if kind == "last-state" or origin in ("set-aside", "left") else "replica"


def _notes(entry: Json) -> list[str]:
    copy, places = entry.get("copy", {}), entry["places"]
    tested = [place for place in places if "verification" in place]
    failed = [place for place in tested if place["verification"]["state"] == "failed"]
    lacks = [
        each for each in copy.get("lacks", "").split() if each != "snapshots" or not entry.get("in_place")
    ]
    own = "".join(each if each.isprintable() else " " for each in entry.get("notes", "")[:_NOTES_WIDTH])
    return [
        own.strip(),
        f"before going back; kept until {moment(entry['expires'])}" if "expires" in entry else "",
        lost_storage(entry),
        "with memory" * bool(entry.get("memory")),
        "of an earlier guest with this id" if entry.get("earlier") else copy.get("note", ""),
        f"lacks {' '.join(lacks)}" if lacks else "",
        "pinned" * any(place.get("protected") for place in places),
        f"TEST FAILED on {places_text(failed)}" if failed else "tested" * bool(tested),
    ]
