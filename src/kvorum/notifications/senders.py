"""Sends notifications through sendmail, SMTP, Gotify or webhooks. Each attempt has a deadline."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Mapping, Sequence
from email.message import EmailMessage
from pathlib import Path
from typing import TYPE_CHECKING

from kvorum.api.access import read_users
from kvorum.api.declaration import ROOT
from kvorum.core import outgoing_tls, programs
from kvorum.core.connection_errors import describe, excerpt, login_secrets, url_secrets
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.limited import read_start
from kvorum.core.programs import DEVNULL
from kvorum.notifications import mail, webhook
from kvorum.notifications.configuration import Entry
from kvorum.notifications.errors import DeliveryError, LoginRefused, RecipientsRefused, Refused, Rejected
from kvorum.notifications.model import Notification
from kvorum.store import Store
from kvorum.store.options import cluster_option

if TYPE_CHECKING:
    import aiohttp
    import aiosmtplib

SENDMAIL = Path("/usr/sbin/sendmail")
DEADLINE_S = 30.0
PORTS = {"tls": 465, "starttls": 587, "insecure": 25}
SHORT_LENGTHS = (3600, 1700, 800)
"""The lengths to which a refused message is cut, one after the other. They leave room for the title within
the limits of Telegram (4,096 characters), Discord (2,000) and Pushover (1,024)."""
_MAY_BE_TOO_LONG = frozenset({400, 413, 414, 422, 431})
"""The HTTP statuses with which services refuse the content of a request."""
_USELESS_TO_REPEAT = frozenset({os.EX_USAGE, os.EX_DATAERR, os.EX_NOUSER, os.EX_NOHOST})
"""The exit codes of sendmail for a wrong mail or address (sysexits.h)."""
_ANSWER_BYTES = 16 << 10


class Senders:
    """Delivers notifications to targets. ``sendmail`` is the program for local mail."""

    def __init__(self, store: Store, hostname: str, sendmail: Path = SENDMAIL) -> None:
        """Set up the delivery. ``hostname`` is this node's fully qualified name.

        The default sender of mails is ``root@HOSTNAME``.
        """
        self.hostname = hostname
        self._store = store
        self._sendmail = sendmail

    async def has_sendmail(self) -> bool:
        """Returns whether this node has the program for local mail."""
        return await asyncio.to_thread(self._sendmail.exists)

    async def send(
        self, target: Entry, notification: Notification, id: str, mailto: Sequence[str] = ()
    ) -> str:
        """Deliver a notification to ``target``. Raises ``KvorumError``, whose message has no secrets.

        Returns "", or a sentence if the server took only a shortened message.

        ``mailto`` overrides the target's mail recipients. ``id`` becomes part of a mail's Message-ID, and
        must be the same for each attempt.
        """
        async with _deadline(DEADLINE_S):
            if target.type in ("gotify", "webhook"):
                return await self._post(target, notification)
            await self._mail(target, notification, id, mailto)
            return ""

    async def mail_to(self, mailto: Sequence[str], notification: Notification, id: str) -> None:
        """Mail a notification to the addresses in ``mailto`` with the node's sendmail.

        This uses no configured target. Raises ``KvorumError``.
        """
        mailto = [mail.with_ascii_domain(address) for address in mailto]
        message = mail.compose(notification, self._sender(""), "", mailto, id)
        async with _deadline(DEADLINE_S, f"'{self._sendmail}' did not end"):
            await self._by_sendmail(message, self._sender(""), mailto)

    async def fetch(self, request: webhook.Request, deadline_s: float, max_bytes: int) -> bytes:
        """Returns the start of an HTTP answer. Raises ``KvorumError``, whose message has no secrets."""
        async with _deadline(deadline_s):
            return await self._request(request, max_bytes)

    async def _mail(self, target: Entry, notification: Notification, id: str, mailto: Sequence[str]) -> None:
        is_local = target.type == "sendmail"
        users = read_users(self._store).users
        addresses = {name: user.email for name, user in users.items()}
        if is_local:
            addresses[ROOT] = addresses.get(ROOT) or "root"  # root's local mailbox, or its mail alias
        to = mailto or mail.recipients(target.all("mailto"), target.all("mailto-user"), addresses)
        to = [mail.with_ascii_domain(address) for address in to]
        if is_local and notification.fields.get("type") == "system-mail":
            to = [address for address in to if address != "root"]  # root has the original
            if not to:
                return
        sender = self._sender(target.get("from-address"))
        message = mail.compose(notification, sender, target.get("author"), to, id)
        if is_local:
            await self._by_sendmail(message, sender, to)
        else:
            await self._by_smtp(target, message, sender, to)

    def _sender(self, configured: str) -> str:
        address = configured or cluster_option(self._store, "email_from") or f"root@{self.hostname}"
        return address if address.endswith(">") else mail.with_ascii_domain(address)

    async def _by_sendmail(self, message: EmailMessage, sender: str, to: Sequence[str]) -> None:
        command = [str(self._sendmail), "-B", "8BITMIME", "-i", "-f", sender, "--", *to]
        text = message.as_bytes().replace(b"\r\n", b"\n")
        try:
            result = await programs.run(command, None, text, tail_bytes=_ANSWER_BYTES, stdout=DEVNULL)
        except OSError:
            raise DeliveryError(no_sendmail(self._sendmail)).because(ErrorCode.NO_SENDMAIL) from None
        if result.status:
            reason = excerpt(result.errors) or f"exit code {result.status}"
            raise (Rejected if result.status in _USELESS_TO_REPEAT else Refused)(
                f"'{self._sendmail}' failed: {reason}"
            )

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
        username, password = target.get("username"), next(iter(target.secrets()), "")
        secrets = login_secrets(username, password)
        try:
            await client.connect()
            if username:
                await client.login(username, password)
            refused, _ = await client.send_message(message, sender=sender, recipients=list(to))
        except aiosmtplib.SMTPRecipientsRefused as error:
            answers = {each.recipient: (each.code, each.message) for each in error.recipients}
            if all(code >= 500 for code, _ in answers.values()):
                raise Rejected(f"'{server}' refuses all recipients: {describe(error, secrets)}") from None
            raise _recipients_refused(server, answers, secrets) from None
        except aiosmtplib.SMTPAuthenticationError as error:
            kind: type[DeliveryError] = LoginRefused if error.code >= 500 else DeliveryError
            raise kind(f"'{server}' refuses the login of '{username}': {describe(error, secrets)}") from None
        except aiosmtplib.SMTPResponseException as error:
            is_final = isinstance(error, aiosmtplib.SMTPSenderRefused | aiosmtplib.SMTPDataError)
            kind = Rejected if is_final and error.code >= 500 else Refused
            raise kind(f"'{server}' refuses the mail: {describe(error, secrets)}") from None
        except aiosmtplib.SMTPNotSupported as error:
            raise Rejected(f"'{server}' can't take the mail: {describe(error, secrets)}") from None
        except (aiosmtplib.SMTPException, OSError, ValueError) as error:
            raise DeliveryError(f"can't use '{server}' port {port}: {describe(error, secrets)}") from None
        finally:
            await _close(client)
        if refused:
            answers = {name: (answer.code, answer.message) for name, answer in refused.items()}
            raise _recipients_refused(server, answers, secrets)

    async def _post(self, target: Entry, notification: Notification) -> str:
        """Send a notification by HTTP. If the service refuses a long message, try shorter ones."""
        request = webhook.request(target, notification)
        try:
            await self._request(request)
        except Rejected as refusal:
            for length in SHORT_LENGTHS:
                shorter = webhook.request(target, webhook.shortened(notification, length))
                if shorter != request:
                    with contextlib.suppress(Rejected):
                        await self._request(shorter)
                        return f"the message was cut to {length} characters, because {refusal}"
            raise
        return ""

    async def _request(self, request: webhook.Request, max_bytes: int = 0) -> bytes:
        import aiohttp

        proxy = cluster_option(self._store, "http_proxy")
        secrets = (*request.secrets, *url_secrets(proxy))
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
                    raise await _refusal(response, secrets)
                return await read_start(response.content, max_bytes)
        except aiohttp.InvalidURL:
            raise KvorumError("the URL must have the form https://SERVER/PATH") from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise DeliveryError(f"can't connect to the server: {describe(error, secrets)}") from None


@contextlib.asynccontextmanager
async def _deadline(seconds: float, failure: str = "no answer") -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError:
        raise DeliveryError(f"{failure} within {seconds:g} s") from None


async def _refusal(response: aiohttp.ClientResponse, secrets: Sequence[str]) -> DeliveryError:
    """Returns the error for an answer that is no success. It quotes the start of the answer."""
    import aiohttp

    message = f"the server answered {response.status} {excerpt(response.reason or '', secrets, 60)}".rstrip()
    if 300 <= response.status < 400:
        return Refused(f"{message}; enter the address that it redirects to")
    try:
        async with asyncio.timeout(DEADLINE_S / 6):
            answer = await read_start(response.content, _ANSWER_BYTES)
    except (aiohttp.ClientError, OSError):
        answer = b""
    if start := excerpt(answer.decode(errors="replace"), secrets):
        message += f": {start}"
    if response.status == 401:
        return LoginRefused(message)
    # Other statuses, even 403 and 404, also come from a reverse proxy whose service is down.
    return Rejected(message) if response.status in _MAY_BE_TOO_LONG else Refused(message)


def _recipients_refused(
    server: str, answers: Mapping[str, tuple[int, str]], secrets: Sequence[str]
) -> RecipientsRefused:
    name, (code, text) = max(answers.items(), key=lambda item: item[1][0])
    never = tuple(recipient for recipient, answer in answers.items() if answer[0] >= 500)
    later = tuple(recipient for recipient in answers if recipient not in never)
    return RecipientsRefused(f"'{server}' refuses '{name}': {code} {excerpt(text, secrets)}", later, never)


async def _close(client: aiosmtplib.SMTP) -> None:
    """End a connection. Waits only briefly for the server's answer."""
    with contextlib.suppress(Exception):
        async with asyncio.timeout(1.0):
            await client.quit()
    client.close()


def no_sendmail(path: Path) -> str:
    """Returns the error of a node that lacks the program ``path``."""
    remedy = "install the package 'postfix', or use a target of type smtp"
    return f"this node has no '{path}' to send mails; {remedy}"
