"""The state of the fake API (nodes, guests, tasks), and helpers for its answers."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import fake_guests
import fake_rights
from aiohttp import web
from fake_guests import Consoles, GuestDetails

from kvorum.api.declaration import plain
from kvorum.core.errors import KvorumError
from kvorum.core.ids import Upid
from kvorum.node.setup.facts import Facts
from kvorum.server import replies

PAGE = Path(__file__).parents[3] / "src" / "kvorum" / "server" / "page"
PASSWORD = "kvorum"
GIB = 1024**3
CSP = (
    "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; img-src 'self' data:; "
    "connect-src 'self'; manifest-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
)
NODES = ("pve", "pve2", "pve3")
JOIN_TOKEN = (
    "kvorum-join-lQGoMTAuMC4wLjHEIKurq6urq6urq6urq6urq6urq6urq6urq6urq6urq6urggCoMTAuMC4wLjEBqDEwLjEuMC4x"
    "xBAAESIzRFVmd4iZqrvM3e7_"
)
Json = dict[str, Any]

INTERFACES: list[Json] = [
    *(
        {
            "iface": f"eno{n + 1}",
            "type": "eth",
            "active": 1,
            "address": f"10.{n}.0.9",
            "cidr": f"10.{n}.0.9/24",
        }
        for n in (0, 1, 2)
    ),
    {"iface": "eno9", "type": "eth", "active": 0},
    {
        "iface": "vmbr0",
        "type": "bridge",
        "active": 1,
        "autostart": 1,
        "bridge_ports": "eno9",
        "comments": "uplink",
    },
]


@dataclass
class Task:
    """A fake task. Every 0.15 s, it moves one line from ``steps`` to its log."""

    upid: str
    node: str
    type: str
    id: str
    starttime: int
    steps: list[str]
    log: list[str] = field(default_factory=list)
    endtime: int | None = None
    status: str | None = None
    progress: float | None = None
    doing: str = ""
    downtime_ms: int | None = None

    def row(self) -> Json:
        row: Json = {"upid": self.upid, "node": self.node, "type": self.type, "id": self.id}
        row |= {"user": "root@pam", "starttime": self.starttime, "pid": 1, "pstart": 1}
        if self.endtime is not None:
            row |= {"endtime": self.endtime, "status": self.status}
        if self.status == "OK" and self.downtime_ms is not None:
            row["downtime_ms"] = self.downtime_ms
        return row

    def end(self, status: str) -> None:
        self.log.append("TASK OK" if status == "OK" else f"TASK ERROR: {status}")
        self.endtime, self.status = int(time.time()), status


@dataclass
class Network:
    """The interfaces of the first node, and their pending changes."""

    rows: list[Json] = field(default_factory=lambda: [dict(row) for row in INTERFACES])
    changes: str = ""
    confirmed: int = 0
    """How often the page has confirmed that it reaches the node."""
    reachable: bool = True
    """Whether the page's confirmation reaches the node."""


@dataclass
class Ha:
    """High availability: the nodes that run its daemons, the managed guests and the rules."""

    agents: set[str] = field(default_factory=lambda: set(NODES))
    resources: dict[str, Json] = field(default_factory=dict)
    """The HA settings of guests, by ids such as vm:100."""
    rules: list[Json] = field(default_factory=list)
    refuse: str = ""
    """When set, changes are refused with this message."""
    causes: dict[int, str] = field(default_factory=dict)
    """Why the verdict says that a managed guest would stay off."""
    in_maintenance: set[str] = field(default_factory=set)
    log: list[Json] = field(default_factory=list)
    """The messages in the cluster's log, with their causes."""
    failures: list[Json] = field(default_factory=list)
    """The history of failures, newest first."""

    def state(self, sid: str) -> str | None:
        """Returns a guest's HA state, or ``None`` if HA does not manage it."""
        settings = self.resources.get(sid)
        return str(settings["state"] if self.agents else "queued") if settings else None


def _volumes() -> list[Json]:
    return [
        {"volid": "local:import/old.vmdk", "content": "import", "format": "vmdk", "size": GIB},
        {"volid": "local:iso/debian-13.iso", "content": "iso", "format": "iso", "size": GIB},
        {"volid": "local:100/vm-100-disk-9.qcow2", "content": "images", "size": GIB, "vmid": 100},
    ]


@dataclass
class Notifications:
    """The notification settings, and the targets that were tested."""

    targets: dict[str, Json] = field(
        default_factory=lambda: {
            "mail-to-root": {"type": "sendmail", "origin": "builtin", "mailto-user": ["root@pam"],
                             "comment": "Send mails to root@pam's email address"}
        }
    )  # fmt: skip
    matchers: dict[str, Json] = field(
        default_factory=lambda: {
            "default-matcher": {"origin": "builtin", "mode": "all", "target": ["mail-to-root"]}
        }
    )
    tested: list[str] = field(default_factory=list)
    failure: str = ""
    """When set, tests of targets fail with this message."""
    has_sendmail: bool = True
    deliveries: list[Json] = field(default_factory=list)
    """Each target's queue, last success and last error on each node."""
    last: list[Json] = field(default_factory=list)
    """Each guest's last good backup."""


@dataclass
class World:
    """The simulated cluster, and the requests that the page has sent to it."""

    online: set[str] = field(default_factory=lambda: set(NODES))
    guests: dict[int, Json] = field(default_factory=dict)
    tasks: list[Task] = field(default_factory=list)
    requests: list[tuple[str, str, dict[str, str]]] = field(default_factory=list)
    awaits_vote: bool = False
    """Whether the store is read-only until the QDevice's new vote counts."""
    clustered: bool = True
    """Whether the node ``pve``, which serves the API, is in a cluster."""
    server: Facts | None = None
    """What the setup finds on a node. Without it, the setup proposes nothing."""
    votes: dict[str, int] = field(default_factory=lambda: dict.fromkeys(NODES, 1))
    device: Json = field(default_factory=dict)
    """The QDevice's status; empty without one."""
    bad_links: dict[tuple[str, str, int], Json] = field(default_factory=dict)
    """The faulty links. Maps (node, to, link) to fields that override the link's row in the API's answer."""
    clocks: dict[str, float] = field(default_factory=dict)
    """How far nodes' clocks are ahead, in milliseconds."""
    join_tokens: list[Json] = field(default_factory=list)
    certificate: str = "cluster"
    """The certificate that the node ``pve`` presents: ``cluster``, or ``former`` (from before its join)."""
    refuse_joins: dict[str, str] = field(default_factory=dict)
    """When set, a join is refused with these errors, by parameter."""
    joining: bool = False
    """Whether a join is replacing the ticket keys. If so, all tickets are refused, even for renewal."""
    storages: dict[str, bool] = field(default_factory=dict)
    """Storages of the first node, and whether they answer."""
    storage_entries: list[Json] = field(
        default_factory=lambda: [{"storage": "local", "type": "dir", "path": "/var/lib/vz", "content": "iso"}]
    )
    cluster_update: Json = field(default_factory=lambda: {"nodes": [], "left": [], "log": []})
    """The progress of the cluster's update."""
    hides_storages: bool = False
    """Whether all storages are hidden from the user."""
    memory: dict[str, int] = field(default_factory=dict)
    """The memory that nodes use, in GiB, if it is not the usual amount."""
    backups_elsewhere: dict[str, list[Json]] = field(default_factory=dict)
    """The volumes on the local storages of other nodes."""
    listed_on: dict[int, str] = field(default_factory=dict)
    """Guests that the cluster's list still shows on their former node."""
    lists_tasks: bool = True
    """Whether the cluster's list has the tasks. Their own nodes always know them."""
    hold_at: int | None = None
    """Tasks pause once their log has this many lines."""
    expired: bool = False
    """When set, every ticket is refused."""
    events: str = "told"
    """How event streams behave.

    ``told`` is normal. ``held`` sends nothing, as behind a buffering proxy. ``absent`` answers with status
    501, and ``cut`` closes the connection at once.
    """
    factors: list[Json] = field(default_factory=list)
    """The second factors of all users. If there is one, a login asks for it. The right code is 123456."""
    directory: bool = False
    """Whether there is an LDAP realm."""
    sync_jobs: dict[str, Json] = field(default_factory=dict)
    """The jobs that sync realms."""
    keys: list[Any] = field(default_factory=list)
    """The registered security keys, in the product's format."""
    tokens: dict[str, Json] = field(default_factory=dict)
    """The API tokens of all users."""
    granted: fake_rights.Granted = field(default_factory=lambda: fake_rights.EVERYTHING)
    """The privileges of every user who logs in."""
    users_version: int = 0
    """Increases when user.cfg changes."""
    epoch: int = 0
    """Increases when the server forgets its past events, as after a restart."""
    get_paths: list[str] = field(default_factory=list)
    """The paths of all GET requests."""
    streams: int = 0
    """How many streams are open."""
    last_event_ids: list[str] = field(default_factory=list)
    """The Last-Event-ID of each stream that was opened."""
    known_states: dict[str, dict[tuple[str, str], Json]] = field(default_factory=dict)
    """The state that a client knows after an event, by the event's id."""
    network: Network = field(default_factory=Network)
    ha: Ha = field(default_factory=Ha)
    notifications: Notifications = field(default_factory=Notifications)
    details: dict[int, GuestDetails] = field(default_factory=dict)
    """The settings and snapshots of guests."""
    backup_jobs: dict[str, Json] = field(default_factory=dict)
    """The settings of backup jobs, by their ids."""
    replication: list[Json] = field(default_factory=list)
    copies: dict[int, list[Json]] = field(default_factory=dict)
    """Replication jobs with their state."""
    consoles: Consoles = field(default_factory=Consoles)
    volumes: list[Json] = field(default_factory=_volumes)
    """Files and disks on storages."""
    problems: list[Json] = field(default_factory=list)
    """The list of problems, without the entries for offline nodes."""
    pools: dict[str, str] = field(default_factory=lambda: {"web": ""})
    """The comment of each pool."""
    has_samples: bool = True
    """Whether the nodes have recorded any usage."""
    refuse_scans: str = ""
    """When set, questions to file servers fail with this message."""
    refuse_settings: dict[str, str] = field(default_factory=dict)
    """When set, changes and new guests are refused with these errors, by parameter."""

    def reset(self) -> None:
        """Resets the world. Tasks that still run belong to the old state and don't change the new one."""
        fresh = new_world().__dict__ | {"epoch": self.epoch + 1}
        del fresh["streams"]  # a stream may be ending just now, so only the server's thread may write this
        self.__dict__.update(fresh)

    def sid(self, vmid: int) -> str:
        """Returns a guest's id in HA."""
        return f"{'ct' if self.guests[vmid].get('type') == 'lxc' else 'vm'}:{vmid}"

    def details_of(self, vmid: int, guest: Json) -> GuestDetails:
        if vmid not in self.details:
            self.details[vmid] = GuestDetails(fake_guests.first_settings(vmid, guest["name"]))
        return self.details[vmid]

    @property
    def quorate(self) -> bool:
        present = sum(self.votes.get(name, 0) for name in self.online) + self.device_votes
        return not self.clustered or (present >= self.needed and not self.awaits_vote)

    @property
    def device_votes(self) -> int:
        return int(bool(self.device))

    @property
    def total(self) -> int:
        return sum(self.votes.values()) + self.device_votes

    @property
    def needed(self) -> int:
        return self.total // 2 + 1

    def begin(
        self, node: str, kind: str, vmid: int | str, steps: list[str], on_done: Callable[[], None]
    ) -> str:
        start = int(time.time())
        upid = str(Upid(node, 0x1234, len(self.tasks), start, kind, str(vmid), "root@pam"))
        task = Task(upid, node, kind, str(vmid), start, steps)
        self.tasks.append(task)
        asyncio.get_running_loop().create_task(self._play(task, on_done))
        return upid

    async def _play(self, task: Task, on_done: Callable[[], None]) -> None:
        while task.steps and task.endtime is None:
            if len(task.log) != self.hold_at:
                task.log.append(task.steps.pop(0))
            await asyncio.sleep(0.15)
        if task.endtime is None and any(task is current for current in self.tasks):  # not after a reset
            on_done()
        if task.endtime is None:
            task.end("OK")


def new_world() -> World:
    """Returns a world with three nodes, five guests and two finished tasks."""
    world = World()
    for vmid, name, node, status in (
        (100, "web", "pve", "running"),
        (101, "database", "pve", "running"),
        (102, "mail", "pve2", "stopped"),
        (110, "build", "pve2", "running"),
        (120, "archive", "pve3", "stopped"),
    ):
        world.guests[vmid] = {"name": name, "node": node, "status": status, "since": time.time() - 93784}
    now = int(time.time())
    for age, kind, vmid, status in ((4000, "qmstart", 100, "OK"), (3000, "qmstart", 120, "no space left")):
        upid = f"UPID:pve:00000001:0000000{vmid % 7}:{now - age:08X}:{kind}:{vmid}:root@pam:"
        task = Task(upid, "pve", kind, str(vmid), now - age, [], ["starting"])
        task.end(status)
        task.endtime = now - age + 2
        world.tasks.append(task)
    return world


WORLD = web.AppKey("world", World)
Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class Refused(Exception):
    """Carries an error response out of a handler's helper."""

    def __init__(self, response: web.Response) -> None:
        super().__init__()
        self.response = response


def data(value: Any) -> web.Response:
    """Returns an answer. As in the real API, booleans become 0 and 1, and ``None`` is left out."""
    return web.json_response({"data": plain(value)})


def answer_with(error: KvorumError) -> web.Response:
    """Returns the real server's answer for an error, which has the error's code."""
    return replies.failure(error, "json")


def refuse(status: int, reason: str, **errors: str) -> web.Response:
    return web.json_response(
        {"data": None, "message": f"{reason}\n", "errors": errors}, status=status, reason=reason
    )
