import re
import sys
from pathlib import Path

import pytest
from generators.declarations import all_methods

import kvorum
from kvorum.api.declaration import NodeOnly, Router


def test_every_method_of_every_package_can_be_routed_and_takes_its_path() -> None:
    methods = all_methods()
    assert tuple(route.method for route in Router.generated().routes) == methods
    for method in methods:
        names = {field.alias or name for name, field in method.parameters.model_fields.items()}
        missing = set(re.findall(r"\{(\w+)\}", method.path)) - names
        assert not missing, f"{method.verb} {method.path} does not take {missing}"


def test_tasks_run_where_tasks_can_run() -> None:
    offenders = [f"{m.verb} {m.path}" for m in all_methods() if m.task and not m.protected]
    assert offenders == []


def test_methods_for_nodes_have_other_paths_than_those_for_clients() -> None:
    offenders = [
        m.path
        for m in all_methods()
        if isinstance(m.permission, NodeOnly) and not m.path.startswith("/kvorum/")
    ]
    assert offenders == []


def test_each_module_of_a_methods_package_is_imported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "made/methods").mkdir(parents=True)
    for name in ("made/__init__.py", "made/methods/__init__.py", "made/methods/one.py"):
        (tmp_path / name).touch()
    monkeypatch.setattr(kvorum, "__path__", [*kvorum.__path__, str(tmp_path)])
    all_methods()
    assert "kvorum.made.methods.one" in sys.modules
