"""Another image's settings replace the old image's, and the user's own stay."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from kvorum.core.guest_errors import GuestError
from kvorum.guests.container.templates.image_record import (
    Record,
    applied,
    assumed,
    merged,
    overridden,
    parse,
    values_of,
)
from kvorum.guests.model.container_config import ContainerConfig

FIRST = "entrypoint: /one\nenv: V=1\\0TZ=UTC\\0OLD=1\\0LANG=ä\nlxc.init.cwd: /a\nlxc.init.uid: 5\n"
SECOND = "entrypoint: /two\nenv: V=2\\0TZ=GMT\\0LANG=ä\\0NEW=1\nlxc.init.uid: 6\n"


def config(text: str) -> ContainerConfig:
    return ContainerConfig.parse(100, text)


OLD, NEW = (Record(digest=text, values=values_of(config(text))) for text in (FIRST, SECOND))


def test_an_untouched_container_follows_its_image_there_and_back() -> None:
    after = merged(config(FIRST), OLD, NEW)
    assert after.document.render() == SECOND and not overridden(after, NEW)
    assert values_of(merged(after, NEW, OLD)) == OLD.values


def test_what_the_user_has_set_changed_or_deleted_stays() -> None:
    own = config("entrypoint: /mine\nenv: V=1\\0TZ=CET\\0OLD=1\\0KEY=k\nlxc.cap.drop:\nlxc.init.cwd: /a\n")
    after = merged(own, OLD, NEW)
    assert after.document.render() == "entrypoint: /mine\nenv: V=2\\0TZ=CET\\0KEY=k\\0NEW=1\nlxc.cap.drop:\n"
    assert values_of(merged(after, NEW, OLD)) == values_of(own)


def test_without_a_record_all_stays_that_may_be_the_users() -> None:
    old = assumed(config(FIRST), NEW)
    after = merged(config(FIRST), old, NEW)
    assert after.env == config(FIRST).env | {"NEW": "1"} and [line.value for line in after.raw] == ["6"]
    assert overridden(after, NEW) == {"entrypoint": "/two", "env V": "2", "env TZ": "GMT"}
    assert values_of(merged(after, NEW, old)) == OLD.values


def test_a_record_sets_only_what_an_image_may_set() -> None:
    more = {"lxc.cap.drop": "", "unprivileged": "0", "mp0": "/,mp=/a"}
    assert merged(config(FIRST), OLD, Record(values=NEW.values | more)).document.render() == SECOND
    for key in ("arch", "entrypoint", "env V", "lxc.init.cwd"):
        with pytest.raises(GuestError):
            merged(config(FIRST), OLD, Record(values=NEW.values | {key: "a\nunprivileged: 0"}))
    with pytest.raises(GuestError, match="no usable command"):
        merged(config(FIRST), OLD, Record(values={}))


def test_the_image_fills_in_what_is_absent_but_gives_a_privileged_container_no_variable() -> None:
    own = "env: TZ=CET\nlxc.init.cwd: /\n"
    whole = applied(config(f"unprivileged: 1\n{own}"), OLD)
    assert (whole.entrypoint, whole.env) == ("/one", config(FIRST).env | {"TZ": "CET"})
    assert not config(own).boots_a_system and not whole.raw
    assert applied(config(own), OLD).env == {"TZ": "CET"}


def test_an_update_leaves_only_the_users_values_in_the_configuration() -> None:
    before = config("unprivileged: 1\n" + FIRST.replace("UTC", "CET"))
    after = merged(before, OLD, new := replace(NEW, is_implied=True))
    assert after.document.render() == "unprivileged: 1\nenv: TZ=CET\nlxc.init.cwd: /\nlxc.init.uid: 6\n"
    back = merged(after.edit({"env": "V=2"}), new, replace(OLD, is_implied=True))
    assert values_of(applied(back, OLD)) == OLD.values | {"env V": "2"}, "also a value that the image had"


def test_a_damaged_record_counts_as_none() -> None:
    assert parse(OLD.render()) == OLD
    for text in ("", "{}", '{"values": {"a": 1}}', '{"values": {"a": "\xff"}}', '{"a":' + "[" * 100_000):
        assert parse(text) is None
