"""Chooses the version of each firewall file that is in force. No I/O.

A file with a fatal problem gives way to its last version without one. That version only counts if it had the
firewall on, because an error must not leave a guest unprotected. Otherwise the broken file itself counts, in
the strict reading that ``model.py`` describes. A readable ``enable: 0`` always counts, because it is the way
out of a lock-out.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from kvorum.core.memo import MemoEach
from kvorum.network.firewall import options
from kvorum.network.firewall.document import Level, document_of
from kvorum.network.firewall.model import (
    CLUSTER_FILE,
    GUEST_FILE,
    ClusterFirewall,
    GuestFirewall,
    HostFirewall,
    LocalNetwork,
)
from kvorum.network.firewall.parse import parse_cluster, parse_guest, parse_host
from kvorum.network.firewall.resolve import resolve_cluster, resolve_guest, resolve_host
from kvorum.network.firewall.vnet_sets import Lookup, Named, mentions, no_sets

OWN_FILE = "host.fw"
_LEVELS = {ClusterFirewall: Level.CLUSTER, HostFirewall: Level.HOST, GuestFirewall: Level.GUEST}


@dataclass(frozen=True, slots=True)
class Texts:
    """The texts of the files that concern one node. A missing file is ""."""

    cluster: str = ""
    host: str = ""
    guests: Mapping[int, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Files:
    """The resolved files that count."""

    cluster: ClusterFirewall
    host: HostFirewall
    guests: Mapping[int, GuestFirewall]
    good: Texts
    """The last good versions, for the next call."""
    outdated: tuple[str, ...]
    """The files of which an earlier version counts. The node's own is called ``host.fw``."""

    @property
    def filtered_guests(self) -> frozenset[int]:
        """The guests whose own firewall is on."""
        return frozenset(vmid for vmid, file in self.guests.items() if file.options.enable)

    @property
    def strict(self) -> tuple[str, ...]:
        """The files that count in spite of an error, with the same names."""
        guests = {GUEST_FILE.format(vmid=vmid): file for vmid, file in self.guests.items()}
        files: dict[str, ClusterFirewall | HostFirewall | GuestFirewall]
        files = {CLUSTER_FILE: self.cluster, OWN_FILE: self.host, **guests}
        return tuple(path for path, file in files.items() if file.options.enable and not _is_good(file))


class Chooser:
    """Remembers the results for unchanged texts, so that a change of one file costs little."""

    def __init__(self) -> None:
        self._cluster: ClusterFirewall | None = None
        self._clusters: MemoEach[str, tuple[LocalNetwork | None, Named], ClusterFirewall] = MemoEach(
            lambda text, given: resolve_cluster(parse_cluster(text), given[0], dict(given[1]).get)
        )
        self._hosts: MemoEach[str, tuple[ClusterFirewall, Named], HostFirewall] = MemoEach(
            lambda text, given: resolve_host(parse_host(text), given[0], dict(given[1]).get)
        )
        self._parsed: MemoEach[str, None, GuestFirewall] = MemoEach(lambda text, _: parse_guest(text))
        self._guests: MemoEach[str, tuple[ClusterFirewall, Named], GuestFirewall] = MemoEach(
            lambda text, given: resolve_guest(self._parsed.of(text, None), given[0], dict(given[1]).get)
        )
        self._mentions: MemoEach[str, None, tuple[str, ...]] = MemoEach(lambda text, _: mentions(text))

    def choose(
        self,
        texts: Texts,
        good: Texts | None,
        local_network: LocalNetwork | None,
        sets: Lookup = no_sets,
        *,
        is_confirmed: bool = True,
    ) -> Files:
        """Returns the files that count. ``good`` comes from the previous result, if there is one.

        The node's ``enable`` is off in the result unless cluster.fw enables it, and ``is_confirmed``.
        """
        outdated: list[str] = []

        def named(text: str) -> Named:
            return tuple((name, sets(name)) for name in self._mentions.of(text, None))

        def pick[F: (ClusterFirewall, HostFirewall, GuestFirewall)](
            path: str, text: str, earlier: str | None, read: Callable[[str], F]
        ) -> tuple[F, str]:
            file = read(text)
            if _is_good(file) or earlier is None:
                return file, text
            kept = read(earlier)
            # Guests use the groups of a cluster.fw that leaves the nodes unfiltered.
            serves_guests = isinstance(kept, ClusterFirewall) and not (kept.is_off or file.options.enable)
            if (kept.options.enable or serves_guests) and _is_good(kept) and not _says_off(file, text):
                outdated.append(path)
                return kept, earlier
            return file, earlier

        cluster, cluster_text = pick(
            CLUSTER_FILE,
            texts.cluster,
            good.cluster if good else None,
            lambda text: self._clusters.of(text, (local_network, named(text))),
        )
        if cluster is not self._cluster:  # comparing large IP sets for each guest would take longer
            self._cluster = cluster
            self._guests.keep_only(())
        host, host_text = pick(
            OWN_FILE,
            texts.host,
            good.host if good else None,
            lambda text: self._hosts.of(text, (cluster, named(text))),
        )
        if not (cluster.options.enable and is_confirmed):
            host = replace(host, options=replace(host.options, enable=False))
        guests, guest_texts = {}, {}
        for vmid, text in texts.guests.items():
            guests[vmid], guest_texts[vmid] = pick(
                GUEST_FILE.format(vmid=vmid),
                text,
                good.guests.get(vmid) if good else None,
                lambda text: self._guests.of(text, (cluster, named(text))),
            )
        self._clusters.keep_only({texts.cluster, cluster_text})
        self._hosts.keep_only({texts.host, host_text})
        in_use = {*texts.guests.values(), *guest_texts.values()}
        self._parsed.keep_only(in_use)
        self._guests.keep_only(in_use)
        self._mentions.keep_only(in_use | {texts.cluster, cluster_text, texts.host, host_text})
        return Files(cluster, host, guests, Texts(cluster_text, host_text, guest_texts), tuple(outdated))


def _says_off(file: ClusterFirewall | HostFirewall | GuestFirewall, text: str) -> bool:
    """Returns whether a line switches the file off. A lost line does that too, but only by default."""
    return not file.options.enable and "enable" in options.read(document_of(text, _LEVELS[type(file)]))[0]


def _is_good(file: ClusterFirewall | HostFirewall | GuestFirewall) -> bool:
    return not any(problem.fatal for problem in file.problems)
