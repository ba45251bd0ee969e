"""The API methods for a node's journal."""

from __future__ import annotations

import datetime
from typing import Annotated

from pydantic import AfterValidator, Field

from kvorum.api.declaration import Context, Page, Privilege, Where, method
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
    start: int = Field(
        0, ge=0, description="The number of matching lines to skip, beginning with the oldest."
    )
    limit: int = Field(
        50, ge=0, le=journal.MAX_LINES, description="The maximum number of lines to return. 0 means 5000."
    )
    since: Moment | None = Field(
        None, description="Leave out lines before this local time of the node: YYYY-MM-DD [HH:MM[:SS]]."
    )
    until: Moment | None = Field(
        None, description="Leave out lines after this local time of the node: YYYY-MM-DD [HH:MM[:SS]]."
    )
    service: str | None = Field(
        None,
        max_length=128,
        description=(
            "Return only the lines of this systemd unit. A name without a dot gets the suffix '.service'."
        ),
    )


class JournalQuery(NodePath):
    since: int | None = Field(
        None,
        ge=0,
        description="Leave out entries before this Unix time. Ignored with 'lastentries' or 'startcursor'.",
    )
    until: int | None = Field(None, ge=0, description="Leave out entries after this Unix time.")
    lastentries: int | None = Field(
        None,
        ge=0,
        description="Return only this many of the newest entries, at most 5000. Ignored with 'startcursor'.",
    )
    startcursor: str | None = Field(
        None,
        max_length=512,
        description="Return the entries after this cursor, which is the last item of an earlier answer.",
    )
    endcursor: str | None = Field(
        None,
        max_length=512,
        description="Return the entries before this cursor, which is the first item of an earlier answer.",
    )


@method("GET", "/nodes/{node}/syslog", permission=_SYSLOG, where=Where.NODE, protected=True)
async def syslog(ctx: Context, p: SyslogQuery) -> Page[Row]:
    """Get a page of numbered lines from a node's journal, oldest first."""
    lines, total = await journal.page(
        p.start, p.limit, since=_unix_time(p.since), until=_unix_time(p.until), service=p.service
    )
    return Page([{"n": number, "t": text} for number, text in enumerate(lines, p.start + 1)], total)


@method("GET", "/nodes/{node}/journal", permission=_SYSLOG, where=Where.NODE, protected=True)
async def read_journal(ctx: Context, p: JournalQuery) -> list[str]:
    """Get up to 5000 lines of a node's journal, between two times or two cursors.

    Unless the list is empty, it begins with the cursor of the first entry and ends with that of the last.
    """
    return await journal.span(
        since=p.since,
        until=p.until,
        last=p.lastentries,
        after=p.startcursor,
        before=p.endcursor,
    )


def _unix_time(text: str | None) -> float | None:
    return datetime.datetime.fromisoformat(text).timestamp() if text else None
