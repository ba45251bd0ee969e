"""Maps a node's name to its address in the text of /etc/hosts (hosts(5)). Does no I/O."""

from __future__ import annotations

import re

from kvorum.core.plain_text import line_ending, lines


def with_address(text: str, node: str, address: str) -> str:
    """Returns the text in which the node's names, with and without a domain, have only this address.

    Other names and comments stay. So do the node's lines for the other version of IP, except loopback's.
    """
    kept: list[str] = []
    names: list[str] = []
    place = None
    for line in lines(text):
        entry, hash, comment = line.rstrip("\r\n").partition("#")
        old, *words = entry.split() or [""]
        own = [word for word in words if word.partition(".")[0].lower() == node.lower()]
        is_loopback = old == "::1" or old.startswith("127.")
        if not own or not (is_loopback or (":" in old) == (":" in address)):
            kept.append(line if line.endswith("\n") else f"{line}\n")
            continue
        names += own
        for word in own:
            entry = re.sub(rf"\s+{re.escape(word)}(?!\S)", "", entry)
        if rest := (entry if len(entry.split()) > 1 else "") + hash + comment:
            kept.append(rest + line_ending(line))
        place = len(kept) if place is None else place
    ordered = sorted(dict.fromkeys([*names, node]), key=lambda name: "." not in name)
    ending = line_ending(kept[0]) if kept else "\n"
    kept.insert(len(kept) if place is None else place, "\t".join([address, *ordered]) + ending)
    return "".join(kept)
