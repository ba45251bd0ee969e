"""Digests of settings in the fake API: a save with an outdated digest is refused."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping

from fake_world import Refused, answer_with

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict

EDITED = "detected modified configuration - file changed by other user? Try again."


def digest_of(settings: Mapping[str, object]) -> str:
    text = json.dumps(dict(settings), sort_keys=True)
    return hashlib.sha1(text.encode(), usedforsecurity=False).hexdigest()


def expect_digest(settings: Mapping[str, object], form: Mapping[str, object]) -> None:
    """Refuses a form whose digest does not match the settings. A form without a digest passes."""
    if form.get("digest", digest_of(settings)) != digest_of(settings):
        raise Refused(answer_with(Conflict(EDITED).because(ErrorCode.EDITED)))
