"""Declares the data of the events of ``/api2/events``, for the OpenAPI document and the web page."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from kvorum.core.error_codes import Cause


class FileChange(TypedDict):
    """A file of the configuration has changed, or is gone."""

    path: str
    version: int
    gone: NotRequired[Literal[1]]


class MembershipChange(TypedDict):
    """The quorum or the nodes that are online have changed. ``reason`` says why changes are refused.

    ``awaits`` names the joining and rebooting nodes, if the cluster lacks quorum only for lack of them.
    """

    name: str | None
    quorate: bool
    reason: str
    online: list[str]
    offline: list[str]
    awaits: NotRequired[list[str]]


class Removal(TypedDict):
    """A row of ``/cluster/resources`` is gone."""

    id: str
    gone: Literal[1]


class Notice(TypedDict):
    """Says why a stream ends or starts over."""

    message: str


class Line(TypedDict):
    """A line of a task's log. ``n`` counts from 1.

    ``role`` is step (the default), detail, output or result. A terminal prints ``shown`` for ``t``.
    """

    n: int
    t: str
    role: NotRequired[str]
    shown: NotRequired[str]


class Progress(TypedDict):
    """A task's progress from 0 to 1, and its current step."""

    progress: float
    doing: str


class End(TypedDict):
    """A task has ended."""

    exitstatus: str
    endtime: int
    cause: NotRequired[Cause]
