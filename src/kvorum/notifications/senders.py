"""Sends notifications through sendmail, SMTP, Gotify or webhooks. Each attempt has a deadline."""

from __future__ import annotations

import asyncio
import contextlib
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Sequence
from email.message import EmailMessage
from pathlib import Path
from typing import TYPE_CHECKING

from kvorum.access import read_users
from kvorum.core import outgoing_tls
from kvorum.core.connection_errors import describe
from kvorum.core.errors import KvorumError
from kvorum.interface import ROOT
from kvorum.notifications import mail, webhook
from kvorum.notifications.configuration import Entry
from kvorum.notifications.errors import DeliveryError, Refused
from kvorum.notifications.model import Notification
from kvorum.store import Store
from kvorum.store.options import cluster_option

if TYPE_CHECKING:
    import aiosmtplib

SENDMAIL = Path("/usr/sbin/sendmail")
DEADLINE_S = 30.0
PORTS = {"tls": 465, "starttls": 587, "insecure": 25}


class Senders:
    """Delivers notifications to targets. ``sendmail`` is the program for local mail."""

    def __init__(self, store: Store, hostname: str, sendmail: Path = SENDMAIL) -> None:
        """Set up the delivery. ``hostname`` is this node's fully qualified name.

        The default sender of mails is ``root@HOSTNAME``.
        """
        self.hostname = hostname
        self._store = store
        self._sendmail = sendmail

    async def send(
        self, target: Entry, notification: Notification, id: str, mailto: Sequence[str] = ()
    ) -> None:
        """Deliver a notification to ``target``. Raises ``KvorumError``.

        ``mailto`` overrides the target's mail recipients. ``id`` becomes part of a mail's Message-ID, and
        must be the same for each attempt.
        """
        try:
            async with asyncio.timeout(DEADLINE_S):
                if target.type in ("gotify", "webhook"):
                    await self._request(webhook.request(target, notification))
                else:
                    await self._mail(target, notification, id, mailto)
        except TimeoutError:
            raise DeliveryError(f"no answer within {DEADLINE_S:g} s") from None

    async def mail_to(self, mailto: Sequence[str], notification: Notification, id: str) -> None:
        """Mail a notification to the addresses in ``mailto`` with the node's sendmail.

        This uses no configured target. Raises ``KvorumError``.
        """
        message = mail.compose(notification, self._sender(""), "", mailto, id)
        try:
            async with asyncio.timeout(DEADLINE_S):
                await self._by_sendmail(message, self._sender(""), mailto)
        except TimeoutError:
            raise DeliveryError(f"'{self._sendmail}' did not end within {DEADLINE_S:g} s") from None

    async def _mail(self, target: Entry, notification: Notification, id: str, mailto: Sequence[str]) -> None:
        is_local = target.type == "sendmail"
        users = read_users(self._store).users
        addresses = {name: user.email for name, user in users.items()}
        if is_local:
            addresses[ROOT] = addresses.get(ROOT) or "root"  # root's local mailbox, or its mail alias
        to = mailto or mail.recipients(target.all("mailto"), target.all("mailto-user"), addresses)
        sender = self._sender(target.get("from-address"))
        message = mail.compose(notification, sender, target.get("author"), to, id)
        if is_local:
            await self._by_sendmail(message, sender, to)
        else:
            await self._by_smtp(target, message, sender, to)

    def _sender(self, configured: str) -> str:
        return configured or cluster_option(self._store, "email_from") or f"root@{self.hostname}"

    async def _by_sendmail(self, message: EmailMessage, sender: str, to: Sequence[str]) -> None:
        try:
            process = await asyncio.create_subprocess_exec(
                self._sendmail, "-B", "8BITMIME", "-i", "-f", sender, "--", *to,
                stdin=PIPE, stdout=DEVNULL, stderr=PIPE,
            )  # fmt: skip
        except OSError:
            raise DeliveryError(
                f"this node has no '{self._sendmail}' to send mails; install the package 'postfix', or "
                "use a target of type smtp"
            ) from None
        try:
            _, stderr = await process.communicate(message.as_bytes().replace(b"\r\n", b"\n"))
        finally:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                await process.wait()
        if process.returncode:
            reason = stderr.decode(errors="replace").strip()[:500] or f"exit code {process.returncode}"
            raise Refused(f"'{self._sendmail}' failed: {reason}")

    async def _by_smtp(self, target: Entry, message: EmailMessage, sender: str, to: Sequence[str]) -> None:
        import aiosmtplib

        mode, server = target.get("mode", "tls").lower(), target.get("server")
        if mode not in PORTS:  # only in a file that was edited by hand
            raise KvorumError(
                f"target '{target.name}' has the unknown mode '{target.get('mode')}'; set it to tls, "
                "starttls or insecure"
            )
        port = int(target.get("port") or PORTS[mode])
        client = aiosmtplib.SMTP(
            hostname=server,
            port=port,
            local_hostname=self.hostname,
            use_tls=mode == "tls",
            start_tls=mode == "starttls",
            tls_context=outgoing_tls.context(),
            timeout=DEADLINE_S,
        )
        try:
            await client.connect()
            if username := target.get("username"):
                await client.login(username, next(iter(target.secrets()), ""))
            refused, _ = await client.send_message(message, sender=sender, recipients=list(to))
        except aiosmtplib.SMTPRecipientsRefused as error:
            raise Refused(f"'{server}' refuses all recipients: {error.recipients[0].message}") from None
        except aiosmtplib.SMTPResponseException as error:
            raise Refused(f"'{server}' refuses the mail: {error.code} {error.message}") from None
        except (aiosmtplib.SMTPException, OSError, ValueError) as error:
            raise DeliveryError(
                f"can't use '{server}' port {port}: {describe(error.__cause__ or error)}"
            ) from None
        finally:
            await _close(client)
        if refused:
            name, response = next(iter(refused.items()))
            raise Refused(f"'{server}' refuses '{name}': {response.code} {response.message}", tuple(refused))

    async def _request(self, request: webhook.Request) -> None:
        import aiohttp

        proxy = cluster_option(self._store, "http_proxy")
        try:
            async with (
                aiohttp.ClientSession() as session,
                session.request(
                    request.method,
                    request.url,
                    headers=request.headers,
                    data=request.body,
                    proxy=proxy or None,
                    ssl=outgoing_tls.context(),
                    allow_redirects=False,
                ) as response,
            ):
                if not 200 <= response.status < 300:
                    hint = "; enter the address that it redirects to" if 300 <= response.status < 400 else ""
                    raise Refused(f"the server answered {response.status} {response.reason}{hint}")
        except aiohttp.InvalidURL:
            raise KvorumError("the URL must have the form https://SERVER/PATH") from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise DeliveryError(f"can't connect to the server: {describe(error)}") from None


async def _close(client: aiosmtplib.SMTP) -> None:
    """End a connection. Waits only briefly for the server's answer."""
    with contextlib.suppress(Exception):
        async with asyncio.timeout(1.0):
            await client.quit()
    client.close()
