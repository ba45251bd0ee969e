"""A mail server on loopback, which keeps the mails that it gets."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from email import message_from_bytes, policy
from email.message import EmailMessage
from typing import Any

from aiosmtpd import smtp


class Mailbox:
    """A mail server's handler. It refuses the recipients in ``refused``."""

    def __init__(self) -> None:
        self.mails: list[tuple[list[str], EmailMessage]] = []
        self.refused: set[str] = set()
        self.unknown: set[str] = set()
        self.logins: list[bytes] = []

    def log_in(self, server: Any, session: Any, envelope: Any, mechanism: str, login: Any) -> Any:
        self.logins.append(login.password)
        return smtp.AuthResult(success=login.password == b"right", handled=False)

    async def handle_RCPT(self, server: Any, session: Any, envelope: Any, address: str, options: Any) -> str:
        if address in self.refused:
            return "451 try again later"
        if address in self.unknown:
            return "550 no such user"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server: Any, session: Any, envelope: Any) -> str:
        mail = message_from_bytes(envelope.content, policy=policy.default)
        assert isinstance(mail, EmailMessage)
        self.mails.append((list(envelope.rcpt_tos), mail))
        return "250 OK"


@asynccontextmanager
async def mail_server(box: Mailbox, port: int = 0) -> AsyncIterator[int]:
    loop = asyncio.get_running_loop()
    login = {"authenticator": box.log_in, "auth_require_tls": False, "auth_exclude_mechanism": ["LOGIN"]}
    server = await loop.create_server(lambda: smtp.SMTP(box, loop=loop, **login), "127.0.0.1", port)
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        server.close()
        await server.wait_closed()
