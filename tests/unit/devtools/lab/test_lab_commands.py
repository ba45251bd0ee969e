import os
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from kvorum.cli.kvorum import main
from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.commands import find_deb, note_package, outdated_warning, replaced_warning
from kvorum.devtools.lab.plan import Places


def run(tmp_path, *arguments):
    return CliRunner().invoke(main, ["lab", "--dir", str(tmp_path), *arguments])


def test_a_command_on_no_lab_says_how_to_start_one(tmp_path):
    for arguments in (
        ["status"],
        ["cut", "n1"],
        ["exec", "n1", "--", "true"],
        ["heal"],
        ["clock", "n1", "-5"],
    ):
        done = run(tmp_path, *arguments)
        assert done.exit_code == 1
        assert done.output == "Error: The lab is not up. Start it with `kvorum lab up`.\n"


@pytest.mark.parametrize("words", [["df", "-h"], ["qm", "--help"], ["qm", "set", "--args", "-machine", "--"]])
@pytest.mark.parametrize("separator", [[], ["--"]])
def test_all_words_after_the_machine_reach_the_program(tmp_path, monkeypatch, words, separator):
    calls = []
    ended = SimpleNamespace(wait=lambda: 0)
    monkeypatch.setattr(Lab, "popen", lambda lab, machine, argv: calls.append(list(argv)) or ended)
    monkeypatch.setattr(Lab, "journal_argv", lambda lab, machine: [])
    monkeypatch.setattr("os.execvp", lambda program, argv: calls.append(argv))
    for command in ("exec", "log"):
        assert run(tmp_path, command, "n1", *separator, *words).exit_code == 0
    assert calls == [words, words]


@pytest.mark.parametrize(
    "line",
    [
        "lab --dir {0} up --nodes 98 --nodes=99",
        "lab --dir {0} --dir {0}/other status",
        "lab --dir {0} loss 5 --link 0 --link 1",
        "lab --dir {0} image --output {0}/a --output {0}/b",
        "ha simulate --seed 1 --seed 2",
    ],
)
def test_an_option_with_two_values_is_refused(tmp_path, line):
    done = CliRunner().invoke(main, line.format(tmp_path).split())
    assert done.exit_code == 2 and "is given twice with different values" in done.output


def test_an_option_may_repeat_its_value(tmp_path):
    assert "The lab is not up" in run(tmp_path, "loss", "5", "--link", "0", "--link", "0").output


def test_an_impossible_lab_gives_one_error_message(tmp_path):
    done = run(tmp_path, "up", "--nodes", "99")
    assert done.exit_code == 1
    assert "99 nodes" in done.output
    assert not list(tmp_path.iterdir())


def test_no_deb_is_wanted_or_a_missing_one_is_named(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert find_deb("none") is None
    assert find_deb("auto") is None
    done = run(tmp_path, "up", "--deb", "x.deb")
    assert done.exit_code == 1


def test_the_clocks_help_says_how_it_is_shifted():
    help_text = CliRunner().invoke(main, ["lab", "clock", "--help"]).output
    assert "libfaketime" in help_text
    assert "restarts pve-cluster" in help_text


def test_the_environment_names_another_lab(tmp_path, monkeypatch):
    monkeypatch.setenv("KVORUM_LAB_DIR", str(tmp_path / "second"))
    assert Lab().places.state == tmp_path / "second" / "run"
    assert Lab(tmp_path / "third").places.state == tmp_path / "third" / "run"
    monkeypatch.delenv("KVORUM_LAB_DIR")
    assert Lab().places.state == Places().state


def test_a_package_that_is_older_than_a_source_file_causes_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    package, source = Path("dist/kvorum_1_amd64.deb"), Path("src/kvorum/a.py")
    for path, modified in ((source, 1), (package, 2), (Path("src/kvorum/__pycache__/a.pyc"), 3)):
        path.parent.mkdir(parents=True)
        path.touch()
        os.utime(path, (modified, modified))
    assert outdated_warning(package) is None
    os.utime(source, (3, 3))
    assert f"{package} is older than {source}" in (outdated_warning(package) or "")


def test_a_package_that_was_built_anew_since_the_labs_start_causes_a_warning(tmp_path: Path) -> None:
    places, package = Places(tmp_path), tmp_path / "kvorum_1_amd64.deb"
    assert replaced_warning(places) is None
    package.write_text("first build")
    note_package(places, package)
    package.write_text("first build")
    assert replaced_warning(places) is None
    package.write_text("second build")
    assert f"the nodes have an earlier build of {package}" in (replaced_warning(places) or "")


def test_a_lab_without_a_package_needs_the_users_word(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("kvorum.devtools.lab.needs.missing", lambda host: "")
    monkeypatch.setattr(
        "kvorum.devtools.lab.commands.cached_roots", lambda *_: pytest.fail("the lab has started")
    )
    done = run(tmp_path, "up")
    assert done.exit_code == 1 and "--deb none" in done.output
