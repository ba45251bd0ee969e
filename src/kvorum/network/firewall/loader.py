"""Keeps this node's kernel in step with the firewall's files and with its guests' cards.

    async with loader.running():        # follows the store
        await loader.admit(port)        # before a card's interface exists

Without a firewall the loader only waits for a change of its files. It starts no program and has no timer.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import enum
import functools
import logging
import socket
import time
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace

import msgspec

from kvorum.api.declaration import Peers
from kvorum.core import durable
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.paths import Paths
from kvorum.core.reconciler import Reconciler, running
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.document import Document
from kvorum.guests.model.firewall import card_switch
from kvorum.host_network.links.filter import UNFILTERED, Filtering, Port
from kvorum.network.firewall import connections, needs, netfilter, nft, stored, vnets
from kvorum.network.firewall.chains import Needs
from kvorum.network.firewall.kernel import Kernel
from kvorum.network.firewall.large_files import in_worker
from kvorum.network.firewall.last_good import Chooser, Files, Texts
from kvorum.network.firewall.model import CLUSTER_FILE, GUEST_FILE, HOST_FILE, HostOptions, Span
from kvorum.network.firewall.packet_log import PacketLog
from kvorum.network.firewall.parse import parse_cluster, parse_guest
from kvorum.network.firewall.plan import Compiler, Plan, running_ports
from kvorum.network.firewall.resolve import local_spans
from kvorum.network.firewall.tables import Tables
from kvorum.store import Edit, Store

log = logging.getLogger(__name__)

CHECK = "firewall-rules"
KEY = "firewall-addresses"
CONNECTIONS = "/kvorum/nodes/{node}/firewall/connections"
LOOK_S, SOON_S = needs.RESOLVE_EVERY_S, 2.0
"""How often the loader looks at what has no event, such as host names: usually, and in trouble."""
KEEP_PORT_S = 60.0
"""How long an admitted card keeps its rules without having an interface."""
HAND_OVER_S = 3.0
_CONNECTIONS_PER_CALL = 2000
_SETTINGS = (
    "nf_conntrack_max",
    "nf_conntrack_tcp_timeout_established",
    "nf_conntrack_tcp_timeout_syn_recv",
)


class State(enum.StrEnum):
    """Whether the rules are in force on a node."""

    OFF = "off"
    """Neither the nodes nor any guest are filtered."""
    RUNNING = "running"
    STOPPED = "stopped"
    """An administrator has run ``pve-firewall stop``."""
    FAILED = "failed"
    """The kernel has refused the newest rules, and keeps the earlier ones."""
    UNAVAILABLE = "unavailable"
    """The daemon is not that of an installed node, as with ``kvorum serve``."""


class _Memory(msgspec.Struct, frozen=True):
    """What a node with a firewall keeps on its disk. Later versions must be able to read it."""

    good: Texts
    node_addresses: dict[str, tuple[str, ...]]
    host_addresses: dict[str, tuple[str, ...]]
    is_confirmed: bool = True


class Loader:
    """This node's firewall. Without a ``kernel`` it only compiles and explains."""

    def __init__(
        self,
        store: Store,
        paths: Paths,
        kernel: Kernel | None,
        peers: Peers,
        running_guests: Callable[[], Iterable[GuestConfig]],
        on_change: Callable[[], None],
    ) -> None:
        """``on_change`` is called when this node may have other problems or another ``filtering``."""
        self._store, self._kernel, self._peers = store, kernel, peers
        self._running_guests, self._on_change = running_guests, on_change
        self._memory_path = paths.state / "firewall" / "last-good"
        self._surveyor = needs.Surveyor(store, paths.corosync)
        self._chooser, self._compiler = Chooser(), Compiler()
        self._tables = Tables(kernel or Kernel(paths))
        self._lock = asyncio.Lock()
        own = (HOST_FILE.format(node=store.node), *(each.config_folder(store.node) for each in GuestType))
        files = store.on_files("firewall", *own, *needs.FILES, *vnets.FILES)
        on = [files, store.on_published(KEY), store.on_published(needs.RELAY_KEY), store.watch_membership]
        self._reconciler = Reconciler("firewall", self._follow, on=on)
        self._ports: dict[str, tuple[Port, float]] = {}
        """The cards of this node's guests, and when each was admitted."""
        self._good: Texts | None = None
        self._is_confirmed = True
        self._unused: object = None
        """The last files that were found to filter nothing."""
        self._inputs: object = None
        self._is_clean = False
        """Whether this daemon has removed the tables of a firewall that is off."""
        self._filters_bridges: bool | None = None
        self._saved: tuple[_Memory, Plan] | None = None
        self._settings: dict[str, int] = {}
        self._addresses: tuple[str, ...] = ()
        self._challenges = 0
        self._is_running = self._was_on_trial = False
        self.packets = PacketLog(paths.log.with_name("pve-firewall.log"))
        self._logging = Reconciler("firewall's log", self.packets.receive)
        events = [netfilter.changes, needs.address_changes]
        self._watching = Reconciler("firewall's events", self._wake, on=events, pause_s=1.0)
        self._tasks: dict[Reconciler, asyncio.Task[None]] = {}
        self.state = State.OFF
        self.error = ""
        self.version = 0
        """The store's version when the loader last read the files."""
        self.files: Files | None = None
        """The files that count, or None while the firewall is off."""
        self.needs = Needs()
        self.plan = Plan()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Follow the files while the context is open. The rules stay in force afterwards.

        The daemon must already know the running guests, or their rules would be removed.
        """
        if configs := list(self._running_guests()):
            found = running_ports(configs, [name for _, name in socket.if_nameindex()])
            self._ports = {port.name: (port, 0.0) for port in found} | self._ports
        await asyncio.to_thread(self._recall)
        try:
            self._is_running = True
            async with running(self._reconciler):
                yield
        finally:
            self._is_running = False
            await self._set_tasks()

    # For guests

    def filtering(self) -> Filtering:
        """See ``CardFilter.filtering``."""
        if self.files is None or self.state in (State.STOPPED, State.UNAVAILABLE):
            return Filtering()
        return Filtering(self.files.filtered_guests, self._filters_bridges is not False)

    async def admit(self, port: Port) -> None:
        """See ``CardFilter.admit``."""
        self.expect(port)
        await asyncio.shield(self._sync(starting=port))

    def expect(self, port: Port) -> None:
        """Note a card whose interface exists, or is about to."""
        self._ports[port.name] = (port, time.monotonic())

    def as_stored(self, port: Port) -> Port:
        """Returns a card with the option ``firewall`` that its guest's file has now.

        An upgrade and the closing of an opening change that file while the guest runs. A card's own
        ``firewall=1`` counts in any case, because a changed card is admitted before its file is written.
        """
        store = self._store
        if port.nic.options.get("firewall") and port.has_firewall:
            return port
        file = store.read(path) if (path := store.guests().get(str(port.vmid))) else None
        if (card := _settings(file.text).get(port.key, "") if file else "") and port.nic.mac in card.upper():
            switch = "0" if card_switch(card) is False else "1"
            return replace(port, nic=replace(port.nic, options={**port.nic.options, "firewall": switch}))
        return port

    def _check_loaded(self, port: Port) -> None:
        part = self.plan.cards.get(port.name)
        if part is None or self.state in (State.STOPPED, State.UNAVAILABLE):
            return
        self.filtering().check(
            port.vmid, port.key, self.as_stored(port).nic, is_behind_nat=port.is_behind_nat
        )
        if refusal := self._tables.refused.get(port.vmid):
            raise GuestError(
                f"{port.key}: the firewall rules of guest {port.vmid} can't be loaded: {refusal.cause}; "
                "change or remove some of them"
            )
        if self._tables.cards.get(port.name) is not part or nft.GUEST_TABLE not in self._tables.loaded:
            raise GuestError(f"{port.key}: its firewall rules can't be loaded: {self.error}; {UNFILTERED}")

    async def hand_over(self, vmid: int, target: str, warn: Callable[[str], None]) -> None:
        """See ``CardFilter.hand_over``."""
        if not any(port.name in self._tables.cards for port in self.ports(vmid)):
            return
        try:
            async with asyncio.timeout(HAND_OVER_S):
                found, is_complete = await asyncio.to_thread(connections.of_guest, vmid)
                for start in range(0, len(found), _CONNECTIONS_PER_CALL):
                    packed = msgspec.msgpack.encode(found[start : start + _CONNECTIONS_PER_CALL])
                    parameters = {"connections": base64.urlsafe_b64encode(packed).decode()}
                    path = CONNECTIONS.format(node=target)
                    await self._peers.call(target, "POST", path, parameters, timeout=HAND_OVER_S)
        except (KvorumError, OSError) as error:
            cause = str(error) or f"that took more than {HAND_OVER_S:g} s"
            warn(f"the firewall may interrupt open connections, because they could not be copied: {cause}")
        else:
            if not is_complete:
                warn(f"the firewall has only copied {len(found)} open connections, and may interrupt others")

    async def take_over(self, packed: str) -> int:
        """Enter the connections that another node hands over, and return their number."""
        try:
            found = msgspec.msgpack.decode(
                base64.urlsafe_b64decode(packed), type=list[connections.Connection]
            )
            return await asyncio.to_thread(connections.insert, found) if self._tables.cards else 0
        except (ValueError, OSError, msgspec.MsgspecError) as error:
            raise KvorumError(f"node '{self._store.node}' can't take the connections: {error}") from error

    @asynccontextmanager
    async def challenged(self) -> AsyncIterator[None]:
        """Open port 80 while the context is open, for ACME's challenge http-01."""
        self._challenges += 1
        try:
            await self.sync()
            yield
        finally:
            self._challenges -= 1
            self._reconciler.wake()

    # For the API

    def ports(self, vmid: int) -> list[Port]:
        """Returns the cards that a guest has, or has just had, on this node."""
        return [port for port, _ in self._ports.values() if port.vmid == vmid]

    async def surroundings(self) -> needs.Surroundings:
        """Returns what must always pass on this node, also while the firewall is off."""
        return await self._surveyor.survey(self._announced())

    @property
    def vnets(self) -> vnets.Known:
        """The guests' networks as the rules know them."""
        return self._surveyor.vnets

    def local_network(self, found: needs.Surroundings) -> tuple[Span, ...]:
        """Returns the value of the alias ``local_network``. This may parse cluster.fw."""
        cluster = self.files.cluster if self.files else parse_cluster(Edit(self._store).text(CLUSTER_FILE))
        return local_spans(cluster, found.local_network)

    @property
    def is_stopped(self) -> bool:
        """Whether ``pve-firewall stop`` holds. This call blocks."""
        return self._kernel is not None and self._kernel.is_stopped

    def unfiltered_guests(self) -> list[int]:
        """Returns the running guests that lack their rules, because the kernel can't filter them."""
        names = self.plan.cards.keys() & self._interfaces() if self._filters_bridges is False else set()
        return sorted({port.vmid for name, (port, _) in self._ports.items() if name in names})

    def refused_guests(self) -> dict[int, tuple[str, bool]]:
        """Returns the running guests whose rules can't be loaded: why, and whether a card is blocked."""
        tables = self._tables
        interfaces = self._interfaces() if tables.refused else set()
        return {
            vmid: (refusal.cause, not names <= tables.cards.keys())
            for vmid, refusal in sorted(tables.refused.items())
            if (names := refusal.parts.keys() & interfaces)
        }

    def enforces(self, port: Port | None) -> bool:
        """Returns whether the newest rules for a card, or for the node, are or would be in force."""
        can_filter = port is None or not (port.is_behind_nat or self._filters_bridges is False)
        is_refused = port is not None and port.vmid in self._tables.refused
        return self.state is State.RUNNING and can_filter and not is_refused

    async def counters(self, port: Port | None) -> dict[str, dict[str, tuple[int, int]]]:
        """Returns ``Kernel.counters`` for each chain of a card or of the node. Raises ``KvorumError``."""
        async with self._lock:
            table = nft.GUEST_TABLE if port else nft.NODE_TABLE
            if (kernel := self._kernel) is None or (loaded := self._tables.loaded.get(table)) is None:
                return {}
        names = [name for name in loaded.chains if name.startswith(f"{port.name if port else 'host'}-")]
        return await in_worker(lambda: {name: kernel.counters(table, name) for name in names})

    # Following the store

    async def _wake(self) -> None:
        self._reconciler.wake()

    async def _follow(self) -> float | None:
        await asyncio.shield(self._sync(turn=next(iter(self.plan.waiting), "")))
        await self._save()
        self._store.keep_published(KEY, msgspec.msgpack.encode(self._addresses[:500]) if self.files else None)
        is_relay = self.state is State.RUNNING and self.plan.node and self.needs.forwards
        self._store.keep_published(needs.RELAY_KEY, b"1" if is_relay else None)
        # Without quorum, the node's own corosync.conf may change without the store's.
        is_settled = self._store.membership.quorate and not self._surveyor.awaits_names
        look_s = LOOK_S if is_settled and self.state is not State.FAILED else SOON_S
        pauses = (None if self.state is State.OFF else look_s, stored.trial_left_s(self._store))
        if pauses[1] == 0 and self._was_on_trial:  # the trial has ended during this step
            return 0.0
        return min(filter(None, pauses), default=None)

    async def sync(self, *, anew: bool = False) -> None:
        """Bring the kernel up to date. ``state`` tells the result. ``anew`` replaces the whole tables."""
        await asyncio.shield(self._sync(anew))  # a cancelled start must not leave the kernel's state unknown

    async def _sync(self, anew: bool = False, turn: str = "", starting: Port | None = None) -> None:
        if not self._store.membership.quorate and stored.lacks_defaults(self._store):
            return  # the files await their migration, and the kernel keeps the rules that it has
        async with self._lock:
            files, state, before, version = self.files, self.state, self._reported(), self._store.version
            await self._compile(starting.name if starting else turn)
            if anew:
                self._tables.forget()
                self._is_clean, self._filters_bridges = False, None
            if starting:
                self._tables.retry(starting.vmid)
            await self._load()
            await self._set_tasks()
            self.version = version
            if self.files is not files or before != self._reported():
                self._on_change()
            if self.state is not state or self.plan.waiting:  # the timer depends on the state
                self._reconciler.wake()
            if starting:
                self._check_loaded(starting)

    def _reported(self) -> object:
        """Returns what this node's problems depend on, besides the files."""
        return self.state, self.error, self._filters_bridges, set(self._tables.refused)

    async def _compile(self, turn: str) -> None:
        store, left_s = self._store, stored.trial_left_s(self._store)
        is_confirmed, is_quorate, self._was_on_trial = (
            stored.is_armed(store),
            store.membership.quorate,
            bool(left_s),
        )
        is_on_trial = self._good is not None and left_s is not None
        texts = await self._read()
        if self._good is not None and not (texts.cluster or texts.guests or is_quorate):
            texts, is_confirmed = self._good, self._is_confirmed  # it is empty until it has the others' copy
        if self._good is None and (
            (texts, is_confirmed) == self._unused
            or not await asyncio.to_thread(_filters_anything, texts, is_confirmed)
        ):
            self._switch_off()
            self._unused = (texts, is_confirmed)
            return
        found = await self.surroundings()
        self.needs = replace(found.needs, is_challenged=self._challenges > 0)
        self._addresses = found.addresses
        oldest, interfaces = time.monotonic() - KEEP_PORT_S, self._interfaces()
        self._ports = {n: each for n, each in self._ports.items() if n in interfaces or each[1] > oldest}
        cards = [self.as_stored(port) for port, _ in self._ports.values() if port.vmid in texts.guests]
        ports = [self.vnets.with_leases(port) for port in cards if port.has_firewall]
        inputs = (texts, is_confirmed, self.needs, found.local_network, ports, is_on_trial, self.vnets)
        if inputs == self._inputs and turn not in self.plan.waiting:
            return
        files = await asyncio.to_thread(
            self._chooser.choose,
            texts,
            self._good,
            found.local_network,
            self.vnets.ipset,
            is_confirmed=is_confirmed,
        )
        filters_nodes = files.cluster.options.enable and is_confirmed
        if filters_nodes or (files.filtered_guests and not files.cluster.is_off):
            self.plan = await asyncio.to_thread(self._compiler.plan, files, self.needs, ports, turn)
            self.files, self._inputs = files, inputs
            if not is_on_trial:  # an undo that restores a broken file must not fall back on the undone rules
                self._good, self._is_confirmed = files.good, is_confirmed
        else:
            self._switch_off()

    def _switch_off(self) -> None:
        self.files, self.plan, self._good, self._inputs = None, Plan(), None, None
        self._chooser, self._compiler = Chooser(), Compiler()

    async def _read(self) -> Texts:
        store, read = self._store, stored.reader(self._store)
        if not store.names("firewall"):
            return Texts()
        ids = (name.removesuffix(".fw") for name in store.names("firewall") if name.endswith(".fw"))
        guests = {int(id): read(GUEST_FILE.format(vmid=int(id))) for id in ids if id.isdecimal()}
        cluster, host = (stored.in_force(store, p) for p in (CLUSTER_FILE, HOST_FILE.format(node=store.node)))
        return await asyncio.to_thread(lambda: Texts(cluster(), host(), guests))

    def _interfaces(self) -> set[str]:
        return {name for _, name in socket.if_nameindex()} if self._ports else set()

    async def _load(self) -> None:
        is_off, kernel = self.files is None, self._kernel
        if kernel is None:
            self.state = State.OFF if is_off else State.UNAVAILABLE
            return
        was_used = self._saved or self._store.read(CLUSTER_FILE)
        if is_off and self.state is State.OFF and (self._is_clean or not was_used):
            return
        try:
            is_running = await asyncio.to_thread(self._load_blocking, kernel)
        except KvorumError as error:
            if str(error) != self.error:
                log.error("the firewall's rules can't be loaded: %s", error)
            self.state, self.error = State.FAILED, str(error)
        else:
            self.state = State.OFF if is_off else State.RUNNING if is_running else State.STOPPED
            self.error, self._is_clean = "", is_off

    def _load_blocking(self, kernel: Kernel) -> bool:
        """Returns false if the firewall is stopped."""
        if kernel.is_stopped:
            self._tables = Tables(kernel)
            return False
        if self._filters_bridges is None and self.files and self.files.filtered_guests:  # one may come here
            self._filters_bridges = kernel.filters_bridges()
        self._tables.load(self.plan if self._filters_bridges else replace(self.plan, cards={}))
        self._apply_settings(kernel, self.files.host.options if self.files else HostOptions())
        return not kernel.is_stopped

    def _apply_settings(self, kernel: Kernel, options: HostOptions) -> None:
        for name in _SETTINGS:
            if self._tables.loaded and (value := getattr(options, name)) not in (
                None,
                self._settings.get(name),
            ):
                kernel.set(name, value)
                self._settings[name] = value

    async def _set_tasks(self) -> None:
        is_on = self._is_running and self.state not in (State.OFF, State.UNAVAILABLE)
        logs = self.plan.logs or any(part.logs for part in self._tables.cards.values())
        for each, is_wanted in ((self._watching, is_on), (self._logging, is_on and logs)):
            if is_wanted and each not in self._tasks:
                self._tasks[each] = asyncio.create_task(each.run())
            elif not is_wanted and each in self._tasks:
                async with cancelled_on_exit(self._tasks.pop(each)):
                    pass

    # The other nodes' addresses

    def _announced(self) -> dict[str, tuple[str, ...]]:
        found = {}
        for node, value in self._store.published(KEY).items():
            with contextlib.suppress(msgspec.MsgspecError):
                found[node] = msgspec.msgpack.decode(value, type=tuple[str, ...])
        return found

    # The node's disk

    def _recall(self) -> None:
        try:
            memory = msgspec.msgpack.decode(self._memory_path.read_bytes(), type=_Memory)
        except (OSError, msgspec.MsgspecError):
            return
        self._good, self._is_confirmed, self._saved = memory.good, memory.is_confirmed, (memory, Plan())
        self._surveyor.node_addresses = dict(memory.node_addresses)
        self._surveyor.host_addresses = dict(memory.host_addresses)

    async def _save(self) -> None:
        """Keep the last good files, and the node's rules for its next boot."""
        surveyor, good = self._surveyor, self._good
        addresses = dict(surveyor.node_addresses), dict(surveyor.host_addresses)
        memory = _Memory(good, *addresses, self._is_confirmed) if good else None
        wanted = (memory, Plan(self.plan.node)) if memory else None
        has_failed = self.state is State.FAILED and nft.NODE_TABLE not in self._tables.loaded
        if wanted == self._saved or has_failed:
            return
        is_same_node = wanted and self._saved and wanted[1].node is self._saved[1].node

        def write() -> None:
            if memory is not None:
                durable.write(self._memory_path, msgspec.msgpack.encode(_encodable(memory)))
            if self._kernel is not None and not is_same_node:
                self._kernel.save(nft.script(None, wanted[1].node) if wanted else "")
            if memory is None:
                durable.remove(self._memory_path)

        try:
            await durable.in_thread(write)
            self._saved = wanted
        except (KvorumError, OSError) as error:
            log.debug("the firewall's rules can't be saved for the next boot: %s", error)


@functools.lru_cache(maxsize=1024)
def _settings(config: str) -> dict[str, str]:
    return {key: value for key, value in Document.parse(config).values("").items() if key.startswith("net")}


def _filters_anything(texts: Texts, is_confirmed: bool) -> bool:
    if is_confirmed and stored.enables(texts.cluster):
        return True
    return any(parse_guest(text).options.enable for text in texts.guests.values())


def _encodable(memory: _Memory) -> _Memory:
    """Replaces the bytes in comments that are not UTF-8."""

    def clean(text: str) -> str:
        return text.encode(errors="replace").decode()

    good = memory.good
    guests = {vmid: clean(text) for vmid, text in good.guests.items()}
    return msgspec.structs.replace(memory, good=Texts(clean(good.cluster), clean(good.host), guests))
