"""Tests the release check and the exploration: what they run, and what they record."""

import json
import re
import sys

import explore
from release_check import REPOSITORY, SEED_VARIABLES, Part, check, parts


def test_a_second_run_repeats_only_what_has_failed_and_each_part_keeps_its_commit(tmp_path, capsys):
    runs, mended = tmp_path / "runs", tmp_path / "mended"

    def part(name, needs):
        script = f"import os; open({str(runs)!r}, 'a').write(os.environ['NAME']); os.stat({str(needs)!r})"
        return Part([sys.executable, "-c", script], {"NAME": name})

    all_parts = {"a": part("a", tmp_path), "b": part("b", mended), "c": part("c", tmp_path)}
    assert not check(all_parts, ["a"], "first", "same", tmp_path)
    assert not check(all_parts, [], "first", "same", tmp_path)
    assert "FAILED at first" in capsys.readouterr().out
    assert "FileNotFoundError" in (tmp_path / "b.log").read_text()
    mended.touch()
    assert check(all_parts, [], "second", "same", tmp_path)
    assert check(all_parts, ["c"], "third", "same", tmp_path)
    assert runs.read_text() == "abcbc"
    record = json.loads((tmp_path / "record.json").read_text())
    assert {name: each["commit"] for name, each in record.items()} == {
        "a": "first",
        "b": "second",
        "c": "third",
    }
    assert not check(all_parts, ["c"], "fourth", "changed", tmp_path), "a change voids the other passes"
    assert check(all_parts, [], "fourth", "changed", tmp_path)
    assert runs.read_text() == "abcbccab"


def test_the_parts_name_tests_and_scripts_that_exist():
    words = [word for part in parts().values() for word in part.command]
    paths = [REPOSITORY / word for word in words if word.startswith(("tests/", ".ci/"))]
    assert paths and [path for path in paths if not path.exists()] == []


def test_the_check_fixes_each_seed_that_a_test_would_draw():
    drawn = re.compile(r'environ\.get\("(\w+)"[^\n]*randrange')
    names = {name for path in REPOSITORY.glob("tests/*/**/*.py") for name in drawn.findall(path.read_text())}
    assert "KVORUM_WALK_SEED" in names and names <= set(SEED_VARIABLES)


def test_the_exploration_begins_with_what_has_waited_longest_and_records_only_passes(tmp_path):
    runs, record = tmp_path / "runs", tmp_path / "record.json"
    runs.touch()
    times = {"a": "2027-01-03", "b": "2027-01-01", "c": "2027-01-02", "removed": "2020-01-01"}
    record.write_text(json.dumps({name: {"time": time} for name, time in times.items()}))
    script = f"import sys; open({str(runs)!r}, 'a').write(sys.argv[1]); sys.exit(sys.argv[1] == 'b')"
    all_parts = {name: Part([sys.executable, "-c", script, name]) for name in "abcd"}
    failed = explore.explore(all_parts, "head", record, tmp_path, lambda: len(runs.read_text()) < 3)
    assert (runs.read_text(), failed) == ("dbc", ["b"])
    commits = {name: each.get("commit") for name, each in json.loads(record.read_text()).items()}
    assert commits == {"a": None, "b": None, "c": "head", "d": "head"}


def test_the_record_of_passes_names_areas_that_exist():
    assert "store" in explore.areas() and json.loads(explore.RECORD.read_text()).keys() <= set(
        explore.areas()
    )
