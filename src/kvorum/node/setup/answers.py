"""Defines the answers to the setup's questions, and reads them from a TOML file. Does no I/O."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Mapping
from difflib import get_close_matches
from typing import Literal

import msgspec

from kvorum.core import plain_text
from kvorum.node.setup.storage import Level, SetupError

MAX_BYTES = 1 << 16


class _Table(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="kebab"):
    pass


class StorageAnswers(_Table, frozen=True):
    """``disks`` has serial numbers or WWNs. ``erase`` allows disks that hold data."""

    disks: tuple[str, ...] = ()
    volume_group: str = ""
    type: Literal["lvmthin", "zfs"] | None = None
    raid: Level | None = None
    name: str = ""
    erase: bool = False


class ClusterAnswers(_Table, frozen=True):
    """``create`` is a new cluster's name. A join takes a ``token``, or the three keys after it."""

    create: str = ""
    token: str = ""
    join: str = ""
    password: str = ""
    fingerprint: str = ""


class Answers(_Table, frozen=True):
    """All answers. What is left out stays as it is, except that the proposed address and bridge are made."""

    root_password: str = ""
    root_password_hash: str = ""
    name: str = ""
    address: str = ""
    bridge: bool | str | None = None
    """The card, or whether to make the proposed bridge."""
    cluster: ClusterAnswers | None = None
    storage: StorageAnswers | None = None
    notifications: Mapping[str, str | int] | None = None
    """``service`` names the preset, and the other keys are its inputs."""
    network: bool | str = False
    """The name of a private network for the guests, or whether to make one with the proposed name."""
    heartbeat: str = ""
    """The URL that the cluster calls while all is well."""

    @property
    def has_secrets(self) -> bool:
        """Whether other users must not read the answers."""
        joins = self.cluster is not None and bool(self.cluster.token or self.cluster.password)
        has_password = bool(self.root_password or self.root_password_hash)
        return joins or has_password or bool(self.notifications or self.heartbeat)


_TABLES: Mapping[str, type[_Table]] = {"": Answers, "cluster": ClusterAnswers, "storage": StorageAnswers}
_FORMS = {"str": "a text in quotes", "bool": "true or false", "array": 'a list, as in ["A", "B"]'}


def parse(data: bytes) -> Answers:
    """Returns the answers in a file. Raises ``SetupError``, whose message quotes no secret."""
    if len(data) > MAX_BYTES:
        raise SetupError(f"the file is larger than {MAX_BYTES >> 10} KiB, so it is not a file of answers")
    if not data.strip():
        raise SetupError("the file is empty; to take only what is proposed, write bridge = true")
    try:
        # A guessed encoding could turn a password into another one.
        text = data.decode("utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig")
        return msgspec.convert(tomllib.loads(plain_text.with_newlines(text)), Answers)
    except UnicodeError:
        raise SetupError("the file is not in UTF-8; save it in that encoding") from None
    except tomllib.TOMLDecodeError as error:
        raise SetupError(f'the file is not TOML: {error}; a line looks like name = "n1"') from None
    except msgspec.ValidationError as error:
        raise SetupError(_explained(str(error))) from None


def _explained(message: str) -> str:
    """Turns msgspec's message, such as "Expected `str`, got `int` - at `$.name`", into a sentence."""
    cause, _, place = message.partition(" - at `$.")
    key = re.sub(r"\[.*|`", "", place)
    if unknown := re.search(r"unknown field `(.*)`", cause, re.S):
        if unknown[1] == "api-quirks":
            return "remove the key 'api-quirks', because the API now always answers as Terraform expects"
        known = [field.encode_name for field in msgspec.structs.fields(_TABLES[key])]
        similar = get_close_matches(unknown[1].lower(), known, 1, 0.7)
        remedy = f"did you mean '{similar[0]}'?" if similar else f"use {', '.join(known)}"
        return (
            f"the key '{plain_text.visible(unknown[1])}'{f' in [{key}]' if key else ''} is unknown; {remedy}"
        )
    if expected := re.match(r"Expected `(.*?)`", cause):
        names = expected[1].split(" | ")
        forms = " or ".join(_FORMS[name] for name in names if name in _FORMS) or f"a table, begun by [{key}]"
        return f"'{key}' must {'have' if '[' in place else 'be'} {forms}"
    values = "lvmthin or zfs" if key == "storage.type" else "single, mirror, raid10, raidz, raidz2 or raidz3"
    return f"'{key}' must be {values}"
