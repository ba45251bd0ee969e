"""The API methods for a node's journal."""

from __future__ import annotations

import datetime
from typing import Annotated

from pydantic import AfterValidator, Field

from kvorum.interface import Context, Page, Privilege, Where, method
from kvorum.node import journal
from kvorum.node.methods.models import NodePath, Row

_SYSLOG = Privilege("/nodes/{node}", "Sys.Syslog")
_MOMENT = r"^\d{4}-\d{2}-\d{2}( \d{2}:\d{2}(:\d{2})?)?$"


def _moment(text: str) -> str:
    """Check that ``text`` is a real date. The pattern ``_MOMENT`` alone would accept 2026-02-31."""
    datetime.datetime.fromisoformat(text)
    return text


Moment = Annotated[str, Field(pattern=_MOMENT), AfterValidator(_moment)]


class SyslogQuery(NodePath):
    start: int = Field(0, ge=0, description="The first line, counted from 0.")
    limit: int = Field(50, ge=0, le=journal.MAX_LINES, description="The maximum number of lines.")
    since: Moment | None = Field(None, description="Only lines since this time: YYYY-MM-DD [HH:MM[:SS]].")
    until: Moment | None = Field(None, description="Only lines until this time: YYYY-MM-DD [HH:MM[:SS]].")
    service: str | None = Field(None, max_length=128, description="Only lines of this systemd unit.")


class JournalQuery(NodePath):
    since: int | None = Field(None, ge=0, description="The Unix time to start from.")
    until: int | None = Field(None, ge=0, description="The Unix time to end at.")
    lastentries: int | None = Field(None, ge=0, description="Only return the last N entries.")
    startcursor: str | None = Field(None, max_length=512, description="Start after this cursor.")
    endcursor: str | None = Field(None, max_length=512, description="End before this cursor.")


@method("GET", "/nodes/{node}/syslog", permission=_SYSLOG, where=Where.NODE, protected=True)
async def syslog(ctx: Context, p: SyslogQuery) -> Page[Row]:
    """Read system log."""
    lines, total = await journal.page(
        p.start, p.limit, since=_unix_time(p.since), until=_unix_time(p.until), service=p.service
    )
    return Page([{"n": number, "t": text} for number, text in enumerate(lines, p.start + 1)], total)


@method("GET", "/nodes/{node}/journal", permission=_SYSLOG, where=Where.NODE, protected=True)
async def read_journal(ctx: Context, p: JournalQuery) -> list[str]:
    """Read the journal. The first and last lines are the cursors of the first and last entries."""
    return await journal.span(
        since=p.since,
        until=p.until,
        last=p.lastentries,
        after=p.startcursor,
        before=p.endcursor,
    )


def _unix_time(text: str | None) -> float | None:
    return datetime.datetime.fromisoformat(text).timestamp() if text else None
