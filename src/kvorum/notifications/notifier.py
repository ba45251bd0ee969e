"""Creates the notification about an event, and queues it for each target that the matchers choose."""

from __future__ import annotations

import time
import uuid
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from kvorum.core.errors import KvorumError
from kvorum.core.plain_text import readable
from kvorum.notifications import matching, wording
from kvorum.notifications.choosing import Question, choose
from kvorum.notifications.configuration import FILE, PRIVATE_FILE, Configuration
from kvorum.notifications.delivery import Deliveries
from kvorum.notifications.errors import TargetGone
from kvorum.notifications.model import Event, Notification
from kvorum.notifications.selftest_ids import is_selftest
from kvorum.notifications.senders import Senders
from kvorum.notifications.waiting import Waiting
from kvorum.store import Store
from kvorum.store.cluster_log import Severity

_NO_MAIL = "this node has no mail server"


def configuration(store: Store) -> Configuration:
    """Returns the current notification targets and matchers.

    Only daemons that run as root can read the targets' secrets, such as passwords.
    """
    texts = [file.text if (file := store.read(path)) else "" for path in (FILE, PRIVATE_FILE)]
    return Configuration.parse(*texts)


class Notifier:
    """Turns this node's events into notifications, and queues them for their targets."""

    def __init__(
        self, store: Store, senders: Senders, deliveries: Deliveries, clock: Callable[[], float] = time.time
    ) -> None:
        self._store = store
        self._senders = senders
        self._deliveries = deliveries
        self._clock = clock

    async def notify(self, event: Event) -> None:
        """Queue a notification about an event for each target that the matchers choose."""
        if is_selftest(self._store, event.data.get("vmid")):
            return
        notification = self._render(event)
        file = self._store.read(FILE)
        text = readable(file.text) if file else ""
        names = await choose(Question(text, notification, event.follows))
        if event.ends:
            names += await choose(Question(text, replace(notification, severity=event.ends)))
        usable = [name for name in dict.fromkeys(names) if await self._is_set_up(name)]
        for name in usable:
            await self._deliveries.put(notification, name)
        if not usable and not event.follows:
            cause = _NO_MAIL if names else matching.why_unrouted(configuration(self._store))
            self._deliveries.skip(notification, cause)

    async def mail(self, event: Event, mailto: Sequence[str]) -> None:
        """Mail an event to these addresses with the node's sendmail, without using the matchers."""
        await self._deliveries.put(self._render(event), "", tuple(mailto))

    async def test(self, name: str) -> None:
        """Send a test to a target at once. Raises ``KvorumError`` with the reason if that fails."""
        target = configuration(self._store).targets.get(name)
        if target is None:
            raise KvorumError(f"notification target '{name}' does not exist")
        event = Event("test", "info", {"hostname": self._store.node}, {"target": name})
        try:
            await self._deliveries.test(
                name, self._senders.send(target, self._render(event), uuid.uuid4().hex)
            )
        except KvorumError as error:
            raise KvorumError(f"the test of target '{name}' failed: {error}").with_cause(
                error.cause
            ) from None

    async def send(self, waiting: Waiting) -> str:
        """Deliver a queued notification with the current settings of its target. See ``Senders.send``."""
        if not waiting.target:
            await self._senders.mail_to(waiting.mailto, waiting.notification, waiting.id)
            return ""
        target = configuration(self._store).targets.get(waiting.target)
        if target is None or target.disabled:
            raise TargetGone("the target is disabled or was removed")
        if not await self._is_set_up(waiting.target):
            raise TargetGone(_NO_MAIL)
        return await self._senders.send(target, waiting.notification, waiting.id, waiting.mailto)

    async def _is_set_up(self, name: str) -> bool:
        """The untouched built-in target is not set up on a node without a mail server.

        Once root@pam has an address, the problem ``mail-package-missing`` asks for one.
        """
        target = configuration(self._store).targets.get(name)
        return target is None or target.origin != "builtin" or await self._senders.has_sendmail()

    def _render(self, event: Event) -> Notification:
        cluster = self._store.membership.cluster or ""
        common = {"hostname": self._store.node, "fqdn": self._senders.hostname}
        common |= {"cluster": cluster, "cluster-name": cluster}
        notification, problems = wording.notification(event, int(self._clock()), self._template, common)
        for problem in problems:
            self._deliveries.cluster_log(f"{problem}; using the built-in template", Severity.WARNING)
        return notification

    def _template(self, name: str) -> str | None:
        file = self._store.read(f"{wording.FOLDER}/{name}")
        return file.text if file is not None else None
