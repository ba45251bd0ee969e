"""Calls a monitoring service's URL while all is well, so that the service raises the alarm when calls stop.

A cluster without power, network or quorum can send no notification, but its silence shows. Only the node that
reports the cluster's conditions calls. It publishes how its last call has ended.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from kvorum.core import lenient
from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.notifications import webhook
from kvorum.notifications.cluster_files import HEARTBEAT_FILE
from kvorum.notifications.conditions import is_reporter
from kvorum.notifications.senders import Senders
from kvorum.store import Store

KEY = "heartbeat"
INTERVAL_S = 3 * TICK_S
"""Uptime Kuma expects a call each minute by default, and Healthchecks takes at most five in a minute."""
DEADLINE_S = TICK_S
MAX_FAILURES = 4
"""So many calls in a row must fail before that is a problem."""
_IGNORED = {b"OK (not found)": "it has no check with this URL", b"OK (rate limited)": "it gets too many"}
"""Healthchecks.io sends these answers with the status 200. A check that gets no call at all never alarms."""
_WEB_PAGE = (b"<!doctype html", b"<html")
"""A service's dashboard and a proxy's login page also have the status 200."""
_ANSWER_BYTES = 4096
"""A page may begin with a long comment, such as its licence."""

HEARTBEAT_FAILS = ProblemType(
    "heartbeat-fails",
    Severity.WARNING,
    values="node reason",
    message="Node {node} can't call the heartbeat's URL: {reason}.",
    remedy="Check the monitoring service, or set another URL with 'pvecm heartbeat set URL'.",
    page_remedy="Check the monitoring service, or set another URL.",
    view=View(datacenter="notifications"),
    manual="notifications.md",
)


class State(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the calling node has last done. It is published, so fields may only be added."""

    success_time: float = 0.0
    error: str = ""
    """Why the last call has failed, without secrets."""
    failures: int = 0
    withheld_for: tuple[str, ...] = ()
    """The codes of the errors because of which the node does not call."""


def read_url(store: Store) -> str:
    """Returns the heartbeat's URL, or "" if there is none. The URL is a secret."""
    file = store.read(HEARTBEAT_FILE)
    return file.text.strip() if file is not None else ""


def published(store: Store) -> tuple[str, State] | None:
    """Returns the node that calls, and its state."""
    for node, data in store.published(KEY).items():
        if is_reporter(store.membership, node) and (state := lenient.from_json(data, State)) is not None:
            return node, state
    return None


async def call(senders: Senders, url: str) -> None:
    """Call a heartbeat's URL once. Raises ``KvorumError``, whose message has no secrets."""
    answer = (await senders.fetch(webhook.bare_request(url), DEADLINE_S, _ANSWER_BYTES)).strip()
    if reason := _IGNORED.get(answer):
        raise KvorumError(f"the server has ignored the call, because {reason}")
    if any(tag in answer.lower() for tag in _WEB_PAGE):
        raise KvorumError("the server has answered with a web page; use the check's ping URL or push URL")


class Heartbeat:
    """Makes this node's calls. ``errors`` returns the codes of the errors that nobody has acknowledged."""

    def __init__(self, store: Store, senders: Senders, errors: Callable[[], Sequence[str]]) -> None:
        self._store, self._senders, self._errors = store, senders, errors
        self._url, self._state = "", State()
        self.reconciler = Reconciler(
            "heartbeat",
            self._step,
            on=[store.on_files(HEARTBEAT_FILE), store.watch_membership],
            every_s=INTERVAL_S,
            while_=lambda: self._url,
            pause_s=INTERVAL_S / 2,
        )

    async def _step(self) -> None:
        store = self._store
        url = read_url(store) if is_reporter(store.membership, store.node) else ""
        if url != self._url:
            self._url, self._state = url, State()
        if url:
            self._state = await self._after_call(url)
        store.keep_published(KEY, msgspec.json.encode(self._state) if url else None)

    async def _after_call(self, url: str) -> State:
        if errors := self._errors():
            return State(self._state.success_time, withheld_for=tuple(errors))
        try:
            await call(self._senders, url)
        except KvorumError as error:
            return replace(self._state, error=str(error), failures=self._state.failures + 1, withheld_for=())
        return State(time.time())

    async def problems(self) -> list[Problem]:
        """Returns a problem if this node's calls keep failing."""
        if self._state.failures < MAX_FAILURES or self._url != read_url(self._store):
            return []
        reason = self._state.error.rstrip(".")
        return [HEARTBEAT_FAILS.at(Object.cluster(), node=self._store.node, reason=reason)]
