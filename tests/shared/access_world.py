"""Calls the API methods of ``access`` on an in-memory store.

Like the daemons, it checks the caller's permissions and passes the parameters as text.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from urllib.parse import quote

from memory_store import MemoryStore

from kvorum.api.access import AccessAuthority, Authentication, GeneratedPassword, Keys, PveRealm, Realms
from kvorum.api.access.audit import AuditLog
from kvorum.api.access.configured_realms import find_realm
from kvorum.api.access.openid.provider import Providers
from kvorum.api.access.second_factor import SecondFactor
from kvorum.api.access.throttle import Throttle
from kvorum.api.declaration import Caller, Identity, NoAudit, Pairs, Router, Services, Work, plain
from kvorum.node.resource_rows import ResourceRows
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store import ClusterLog, Member, Membership
from kvorum.store.cluster_files import ClusterFiles

ROOT = Identity("root@pam", address="192.0.2.1")
PASSWORD = "the-password"
THREE_NODES = Membership(
    "lab", tuple(Member(f"n{i}", i, f"192.0.2.{i}", True) for i in (1, 2, 3)), quorate=True, version=2
)


class Clock:
    """A clock that the test sets."""

    now = 1_800_000_000.0

    def __call__(self) -> float:
        return self.now


class Tasks:
    """Holds a task's work until the test runs it, and records its log lines."""

    def __init__(self) -> None:
        self.works: list[Work] = []
        self.lines: list[str] = []

    def start(self, work: Work, user: str) -> str:
        self.works.append(work)
        return "UPID"

    def line(self, text: str) -> None:
        self.lines.append(text)

    warn = line

    def progress(self, fraction: float, text: str = "") -> None: ...


class World:
    """One node."""

    def __init__(self, store: MemoryStore, audit: Path | None = None) -> None:
        self.store = store
        self.clock = Clock()
        self.authority = AccessAuthority(store, self.clock)
        self.authentication = Authentication(Keys(store), self.authority, self.clock)
        self.factor = SecondFactor(store, self.clock)
        services = self.services = Services()
        services.add(Authentication, self.authentication)
        services.add(AccessAuthority, self.authority)
        services.add(Providers, Providers())
        services.add(ClusterFiles, CLUSTER_FILES)
        services.add(
            Realms, Realms([GeneratedPassword(PASSWORD), PveRealm(store)], partial(find_realm, store))
        )
        services.add(ClusterLog, ClusterLog(store, "test"))
        services.add(SecondFactor, self.factor)
        services.add(ResourceRows, ResourceRows(store))
        services.add(Throttle, Throttle(first_delay_s=0.0))
        self.router = Router.generated()
        self.tasks = Tasks()
        self.caller = Caller(
            store, services, self.authority, self.tasks, AuditLog(audit, self.clock) if audit else NoAudit()
        )

    async def call(
        self, verb: str, path: str, identity: Identity | None = ROOT, /, **parameters: object
    ) -> object:
        """Calls a method. Two underscores in a parameter's name stand for a dash."""
        pairs: Pairs = [(name.replace("__", "-"), str(value)) for name, value in parameters.items()]
        match = self.router.match(verb, quote(path))
        self.caller.authorise(match, identity, pairs)
        return plain(await self.caller.call(match, identity, pairs))

    async def work(self, verb: str, path: str, /, **parameters: object) -> list[str]:
        """Calls a method that starts a task, runs the task, and returns its log lines."""
        await self.call(verb, path, **parameters)
        self.tasks.lines = []
        await self.tasks.works.pop().run(self.tasks)
        return self.tasks.lines

    async def login(self, user: str, password: str, **more: object) -> dict[str, object]:
        """Logs in as an anonymous remote client."""
        answer = await self.call(
            "POST", "/access/ticket", Identity("nobody@none", address="192.0.2.9"),
            username=user, password=password, **more,
        )  # fmt: skip
        assert isinstance(answer, dict)
        return answer
