"""Sends the mails that ``receive`` has left in a folder as notifications, and tests the way there."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import time
import uuid
from collections import deque
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import TICK_S, Reconciler, until
from kvorum.core.task_lines import result
from kvorum.notifications.model import Event
from kvorum.notifications.root_mail import setup
from kvorum.notifications.root_mail.aliases import USER
from kvorum.notifications.root_mail.message import MAX_TEXT, TYPE, Mail
from kvorum.notifications.senders import no_sendmail

log = logging.getLogger(__name__)

MAX_PER_HOUR = 30
"""The limit against a cron job that mails every minute, and against loops through automatic replies."""
TEST_S = 60.0


class RootMail:
    """Forwards root's mail. ``warn`` writes to the cluster's log."""

    def __init__(
        self,
        folder: Path,
        node: Callable[[], str],
        notify: Callable[[Event], Awaitable[None]],
        warn: Callable[[str], None],
        sendmail: Path,
        *,
        installed: bool,
    ) -> None:
        self._folder = folder
        self._node = node
        self._notify = notify
        self._warn = warn
        self._sendmail = sendmail
        self._installed = installed
        self._sent: deque[float] = deque(maxlen=MAX_PER_HOUR)
        self._dropping = False
        self._awaited = ""
        """The subject of the test mail that has not arrived yet."""
        self._reading = asyncio.Lock()
        self._changing = asyncio.Lock()
        self.reconciler = Reconciler("root's mail", self.forward, every_s=TICK_S, while_=folder.exists)

    async def forward(self) -> None:
        """Queue a notification for each waiting mail, and then remove the mail."""
        async with self._reading:
            for path in await asyncio.to_thread(lambda: sorted(self._folder.glob("*.json"))):
                mail = await asyncio.to_thread(_read, path)
                if mail is None:
                    log.warning("%s is no mail, and is removed", path)
                elif self._awaited and mail.subject == self._awaited:
                    self._awaited = ""
                    await self._notify(self._event(mail))
                elif self._within_limit():
                    await self._notify(self._event(mail))
                await durable.in_thread(durable.remove, path)

    async def is_enabled(self) -> bool:
        """Returns whether root's alias has the forwarding."""
        return self._installed and await asyncio.to_thread(setup.is_enabled)

    async def enable(self, task_log: TaskLog) -> None:
        """Switch the forwarding on, and test it with a mail. If that fails, the aliases are as before."""
        self._require_own_host()
        if not await asyncio.to_thread(self._sendmail.exists):
            raise KvorumError(no_sendmail(self._sendmail))
        async with self._changing:
            was_enabled = await self.is_enabled()
            try:
                await _on_host(setup.enable, self._folder)
                self.reconciler.wake()
                task_log.line(
                    f"Root's entry in {setup.ALIASES} includes the user {USER}. Sending a test mail."
                )
                await self._test()
            except BaseException:
                if not was_enabled:
                    with contextlib.suppress(KvorumError):  # the first error matters more
                        await _on_host(setup.disable)
                raise
        task_log.line(
            result(f"The test mail has arrived, and is passed on as a notification of the type {TYPE}.")
        )

    async def disable(self) -> None:
        """Switch the forwarding off."""
        self._require_own_host()
        async with self._changing:
            await _on_host(setup.disable)

    async def _test(self) -> None:
        self._awaited = f"Test of root's mail on {self._node()} ({uuid.uuid4().hex[:8]})"
        mail = f"To: root\nSubject: {self._awaited}\n\nRoot's mail reaches the notification targets.\n"
        await _on_host(setup.run, [str(self._sendmail), "-i", "root"], mail)

        async def has_arrived() -> bool:
            await self.forward()
            return not self._awaited

        try:
            await until(has_arrived, every_s=0.2, within_s=TEST_S)
        except TimeoutError:
            raise KvorumError(
                f"a test mail to root did not arrive within {TEST_S:g} s; check that the mail server "
                "runs and delivers local mail, as Postfix does with the setting 'Local only'"
            ) from None

    def _require_own_host(self) -> None:
        if not self._installed:
            raise KvorumError("'kvorum serve' does not change the mail server of its host")

    def _within_limit(self) -> bool:
        now = time.monotonic()
        allowed = len(self._sent) < MAX_PER_HOUR or now - self._sent[0] >= 3600
        if allowed:
            self._sent.append(now)
        elif not self._dropping:
            self._warn(
                f"root got more than {MAX_PER_HOUR} mails in an hour; the others are only in its mailbox"
            )
        self._dropping = not allowed
        return allowed

    def _event(self, mail: Mail) -> Event:
        data = {"subject": mail.subject, "sender": mail.sender, "text": mail.text}
        return Event(TYPE, "unknown", {"hostname": self._node()}, data)


async def _on_host(function: Callable[..., None], *arguments: object) -> None:
    try:
        await durable.in_thread(function, *arguments)
    except OSError as error:
        raise KvorumError(
            f"can't change the forwarding of root's mail: {error.filename}: {error.strerror}"
        ) from None


def _read(path: Path) -> Mail | None:
    """Returns the mail in a file. Another user owns the folder, so this follows no link and reads little."""
    try:
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
            return msgspec.json.decode(file.read(8 * MAX_TEXT) or b"", type=Mail)
    except (OSError, ValueError, msgspec.DecodeError, RecursionError):
        return None
