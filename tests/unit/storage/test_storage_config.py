"""Tests that storage.cfg is read, edited and printed without losing unknown settings."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.storage import StorageConfig, StorageError
from kvorum.storage.errors import StorageConfigError
from kvorum.storage.kinds.registry import entry_of

TEXT = """# the first
dir: local
\tpath /var/lib/vz
\tcontent iso,images
\tprune-backups keep-last=3

weird: far-away
\tserver 10.0.0.1
\tsparse
"""


def test_prints_back_what_it_read() -> None:
    assert StorageConfig.parse(TEXT).render() == TEXT


def test_an_edit_keeps_all_other_keys_and_sections() -> None:
    config = StorageConfig.parse(TEXT).update("local", {"shared": "1"}, ("content",))
    assert config.render() == TEXT.replace("\tcontent iso,images\n", "").replace("=3\n", "=3\n\tshared 1\n")
    assert config.get("local").shared


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("dir: a1\n\tpath relative\n", ("line 2", "'path'", "starts with '/'")),
        ("dir: a1\n\tpath /x\n\tcontent images,fun\n", ("line 3", "'content'", "'fun'", "images, rootdir")),
        ("dir: a1\n\tpath /x\n\tshared maybe\n", ("line 3", "'shared'", "1, 0")),
        ("dir: a1\n\tpath /x\n\tnodes a_b\n", ("line 3", "'nodes'", "a_b")),
        ("dir: a1\n\tpath /x\n\tpaht /y\n", ("line 3", "'paht'", "'path' is similar", "content, nodes")),
    ],
)
def test_a_wrong_setting_is_named_at_its_storage_and_the_others_can_be_used(
    text: str, parts: tuple[str, ...]
) -> None:
    config = StorageConfig.parse(f"{text}\ndir: good\n\tpath /good\n")
    for part in ("storage.cfg", *parts):
        assert part in config.get("a1").error
    assert not config.get("good").error
    assert not config.get("a1").shared
    assert (
        not config.update("a1", {"path": "/x", "content": "images", "shared": "1", "nodes": "n1"}, ("paht",))
        .get("a1")
        .error
    )
    with pytest.raises(StorageConfigError):
        config.update("a1", {"disable": "0"})


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("zfspool: a1\n\tsparse 1\n", ("line 1", "'pool'", "tank")),
        ("zfspool: a1\n\tpool ../x\n", ("line 2", "'pool'", "'../x'", "tank")),
        ("zfspool: a1\n\tpool -r\n", ("line 2", "'pool'", "'-r'")),
        ("zfspool: a1\n\tpool t\n\tblocksize 3k\n", ("line 3", "'blocksize'", "power of two")),
        ("zfspool: a1\n\tpool t\n\tmountpoint t\n", ("line 3", "'mountpoint'", "starts with '/'")),
        ("zfspool: a1\n\tpool t\n\tcontent iso\n", ("line 3", "'content'", "images, rootdir")),
        ("zfspool: a1\n\tpool t\n\tpath /x\n", ("line 3", "'path'", "pool, sparse")),
        ("btrfs: a1\n\tpath x\n", ("line 2", "'path'", "starts with '/'")),
        ("btrfs: a1\n\tpath /x\n\tnocow maybe\n", ("line 3", "'nocow'", "1, 0")),
    ],
)
def test_each_kind_names_its_own_wrong_settings(text: str, parts: tuple[str, ...]) -> None:
    entry = StorageConfig.parse(text).get("a1")
    for part in ("storage.cfg", *parts):
        assert part in entry.error
    with pytest.raises(StorageConfigError):
        StorageConfig(()).add(entry)


GOOD = "dir: good\n\tpath /good\n"


@pytest.mark.parametrize(
    ("section", "parts"),
    [
        ("dir: bad\npath /x\ncontent iso\n", ("line 5", "'path /x'", "not indented")),
        ("nfs: bad\nserver 192.0.2.5\n\texport /vms\n", ("line 5", "server 192.0.2.5")),
        ("dir: bad\n\tpath /x\n\tpath /y\n", ("line 6", "'path'", "twice")),
        ("dir: bad\n\tpath /x\ncontent: iso\n", ("line 6", "'content: iso'")),
        ("Dir: bad\n\tpath /x\n", ("line 4", "'Dir'", "'dir: bad'")),
        ("dir: bad\n\tpath\n", ("line 5", "'path'")),
        ("dir: bad\n\tpa\u200bth /x\n", ("pa<U+200B>th",)),
    ],
)
def test_a_bad_section_disables_only_its_own_storage(section: str, parts: tuple[str, ...]) -> None:
    for text in (
        f"{GOOD}\n{section}\ndir: more\n\tpath /more\n",
        f"{GOOD}\n{section}dir: more\n\tpath /more",
    ):
        config = StorageConfig.parse(text)
        assert config.render() == text
        assert [entry.id for entry in config.entries if not entry.error] == ["good", "more"]
        for part in ("storage.cfg", *parts):
            assert part in config.get("bad").error
        assert config.problems == (config.get("bad").error,)
        assert (
            config.remove("bad").render().strip()
            == text.replace(section, "").replace("\n\n\n", "\n\n").strip()
        )


@pytest.mark.parametrize(
    ("section", "message"),
    [
        (
            "dir: good\n\tpath /other\n",
            "line 4: 'good' is defined twice; only the definition in line 1 takes effect",
        ),
        ("nfs nas\n\tpath /x\n", "line 4: 'nfs nas' does not start a section; write 'TYPE: NAME'"),
        ("dir:\n\tpath /x\n", "line 4: 'dir:' does not start a section; write 'dir: NAME'"),
        ("rubbish\n\tpath /x\n", "line 4: 'rubbish' does not start a section; write 'TYPE: NAME'"),
    ],
)
def test_a_section_that_is_no_storage_is_named_beside_the_one_before_it(section: str, message: str) -> None:
    config = StorageConfig.parse(f"{GOOD}\n{section}\ndir: more\n\tpath /more\n")
    assert [(entry.id, entry.path, entry.error) for entry in config.entries] == [
        ("good", "/good", ""),
        ("more", "/more", ""),
    ]
    assert config.get("good").notice == f"storage.cfg {message}"
    assert section in config.update("more", {"content": "iso"}).render()


@pytest.mark.parametrize(("text", "line"), [("rubbish\n", 1), ("# a\n\tpath /x\n", 2), ("dir:\n", 1)])
def test_a_file_that_describes_no_storage_is_refused_with_its_first_line(text: str, line: int) -> None:
    with pytest.raises(StorageConfigError, match=rf"storage\.cfg line {line}: .*write '(TYPE|dir): NAME'"):
        StorageConfig.parse(text)


@pytest.mark.parametrize(
    "text",
    [
        "\ufeffdir: a1\n\tpath /x\n\tcontent iso\n",
        "dir: a1 \t\n\tpath\t/x  \n\tcontent \t iso\u00a0\n",
        "dir: a1\r\n\tpath /x\r\n\tcontent iso\r\n",
        "  dir : a1\n\u00a0path\u00a0/x\n    content iso\u200b",
        "\n\n# \u2028 dir: b1\x0c\ndir:a1\n\t# mine\n\tpath /x\n \t \n\tcontent iso\n\n",
    ],
)
def test_blanks_and_invisible_characters_change_nothing(text: str) -> None:
    config = StorageConfig.parse(text)
    assert config.entries == (entry_of("dir", "a1", {"path": "/x", "content": "iso"}),)
    assert not config.problems
    assert config.render() == text


def test_comments_stay_with_the_storage_that_they_describe() -> None:
    old = "# house\n\n# small\ndir: a1\n\tpath /a\n\t# content images\n\n# big\ndir: b1\n\tpath /b\n"
    config = StorageConfig.parse(old)
    assert config.remove("b1").render() == old[: old.index("\n# big")]
    assert config.remove("a1").render() == "# house\n\n# big\ndir: b1\n\tpath /b\n"
    assert config.add(entry_of("dir", "c1", {"path": "/c"})).render() == f"{old}\ndir: c1\n\tpath /c\n"


def test_a_setting_without_effect_is_named_and_the_storage_works() -> None:
    entry = StorageConfig.parse("dir: a1\n\tpath /x\n\tmaxfiles 3\n").get("a1")
    assert not entry.error
    assert entry.notice == (
        "storage.cfg line 3: 'maxfiles' is ignored; write 'prune-backups keep-last=N' instead"
    )


def test_nodes_restrict_where_it_is() -> None:
    entry = entry_of("dir", "s1", {"path": "/x", "nodes": "n1,n2"})
    assert entry.available_on("n1")
    assert not entry.available_on("n3")


def test_a_second_storage_of_the_same_name_is_refused() -> None:
    with pytest.raises(StorageError, match="already defined"):
        StorageConfig.parse(TEXT).add(entry_of("dir", "local", {"path": "/x"}))


words = st.from_regex(r"[a-z][a-z0-9]{1,8}", fullmatch=True)


@given(st.dictionaries(words, st.dictionaries(words.map(lambda w: "x" + w), words, max_size=4), max_size=4))
def test_any_configuration_survives_a_round_trip(sections: dict[str, dict[str, str]]) -> None:
    entries = tuple(entry_of("dir", name, {"path": "/p", **more}) for name, more in sections.items())
    config = StorageConfig(entries)
    assert StorageConfig.parse(config.render()) == config
