"""Tests files of ``key: value`` lines."""

from __future__ import annotations

from hypothesis import example, given
from hypothesis import strategies as st

from kvorum.core.options_file import OptionsFile
from kvorum.core.sections import parse

TEXT = "# Rack 7%0A\n#second\nkeyboard: de\n\n# a remark\nnew-thing: x:y\nmax_workers: 4\n"


def lines_of(file: OptionsFile) -> tuple[str, ...]:
    """All lines after the description, without their newlines."""
    return tuple(line.rstrip("\r\n") for line in file.body)


def test_unchanged_lines_stay_as_they_are() -> None:
    file = OptionsFile.parse(TEXT)
    assert file.values == {"keyboard": "de", "new-thing": "x:y", "max_workers": "4"}
    changed = file.changed({"keyboard": "fr", "language": "fr"}, ["max_workers"])
    assert lines_of(changed) == ("keyboard: fr", "", "# a remark", "new-thing: x:y", "language: fr")


def test_a_description_survives_being_written_whatever_is_in_it() -> None:
    text = "# Notes\n\nÜber 100 %, key: value\n"
    file = OptionsFile.parse("").with_description(text)
    assert OptionsFile.parse(file.changed({"a": "b"}).render()).description == text
    assert OptionsFile.parse(file.with_description("").render()).description == ""


@given(st.text())
def test_a_file_keeps_its_meaning_in_a_round_trip(text: str) -> None:
    once = OptionsFile.parse(text)
    assert OptionsFile.parse(once.render()).values == once.values


def test_sections_are_read_with_their_bare_keys_and_without_comments() -> None:
    text = "# jobs\nvzdump: backup-1\n\tall\n\tschedule sat 02:00\n\nvzdump: two\n\tvmid 100,101\n"
    text += "nonsense\n\tx 1\n"
    first, second = parse(text)
    assert (first.type, first.id, dict(first.options)) == (
        "vzdump",
        "backup-1",
        {"all": "1", "schedule": "sat 02:00"},
    )
    assert dict(second.options) == {"vmid": "100,101"}


@given(
    st.lists(st.sampled_from(["a: 1", "b: 2", "# note", "", "nonsense"])),
    st.sampled_from(["\n", "\r\n"]),
    st.sets(st.sampled_from("ab")),
)
@example(["a: 1", "# note", "b: 2"], "\n", {"a"})
def test_deleting_options_keeps_the_description_and_the_comments(
    lines: list[str], end: str, delete: set[str]
) -> None:
    old = OptionsFile.parse(end.join(lines))
    new = OptionsFile.parse(old.changed({}, delete).render())
    assert new.description == old.description
    assert lines_of(new).count("# note") == lines_of(old).count("# note")
