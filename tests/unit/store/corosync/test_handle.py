"""Tests the bindings without Corosync: the generated declarations, missing libraries and errors."""

from pathlib import Path

import pytest

from kvorum.store.corosync import CorosyncBusy, CorosyncError, CorosyncGone
from kvorum.store.corosync.errors import NAMES, CorosyncMissing, error_of
from kvorum.store.corosync.handle import Handle, open_with_retry
from kvorum.store.corosync.native import generate, library


def test_the_generated_module_matches_the_declarations(tmp_path: Path) -> None:
    generate.generate(tmp_path / "_abi.py")
    assert (tmp_path / "_abi.py").read_text() == generate.TARGET.read_text(), "run native.generate"


def test_missing_libraries_say_which_package_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(library._LIBRARIES, "nowhere", ("libnowhere.so.9", "libnowhere9"))
    with pytest.raises(CorosyncMissing, match="apt install libnowhere9"):
        library.library("nowhere")


@pytest.mark.parametrize("code", sorted(NAMES))
def test_every_error_carries_corosyncs_name(code: int) -> None:
    error = error_of("cpg_join", code)
    assert isinstance(error, CorosyncError)
    assert NAMES[code] in str(error)
    assert error.name == NAMES[code]


def test_a_closed_handle_raises_an_error() -> None:
    handle = Handle()
    handle._service, handle._prefix = "cpg", "cpg"  # type: ignore[misc]
    handle.close()
    with pytest.raises(CorosyncGone, match="is closed"):
        handle._call("cpg_join")


async def test_opening_waits_until_corosync_is_there() -> None:
    answers: list[Exception | Handle] = [error_of("x", 2), error_of("x", 6), Handle()]

    def attempt() -> Handle:
        answer = answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer

    assert isinstance(await open_with_retry(attempt, timeout=5), Handle)
    assert not answers


async def test_opening_gives_up_at_its_deadline() -> None:
    def attempt() -> Handle:
        raise error_of("cpg_model_initialize", 6)

    with pytest.raises(CorosyncBusy):
        await open_with_retry(attempt, timeout=0)
