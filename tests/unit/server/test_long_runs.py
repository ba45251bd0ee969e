"""Gives long runs to every parameter, setting, file, parser and regular expression that reads users' text.

The test finds them by itself. To mend an expression, give each character one way to match: begin a search
with ``(?<!\\d)``, limit a repetition, or strip blanks beforehand.
"""

from __future__ import annotations

import ast
import gc
import importlib
import inspect
import random
import re
from collections.abc import Iterator
from datetime import date
from functools import cache, partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from bounded import SEED
from built import daemon_in
from generators.declarations import all_methods
from long_runs import UNITS, Reader, Run, is_superlinear, measuring, runs_for, runs_in
from memory_store import MemoryStore
from setting_samples import family, samples
from unit.server.test_mistyped_files import CONTAINER, SAMPLES, path_of
from work_done import lines_run

import kvorum
from kvorum.api.declaration import Identity
from kvorum.api.declaration.decode import MAX_CHARACTERS, Decoder, check_lengths
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.guests.model.config import Document
from kvorum.guests.model.configs import CLASSES
from kvorum.guests.operations.container.restore_plan import plan_of
from kvorum.guests.operations.parameters import WithSettings
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.server.cluster_files import CLUSTER_FILES

Cases = Iterator[tuple[str, Reader, list[Run]]]
SOURCE = Path(kvorum.__file__).parent
ONLY_ROOTS_TEXT = (
    "cli/",
    "devtools/lab/",
    "workflows/pve_import/",
    "node/disks/",
    "node/setup/",
    "node/updates/",
)
"""This code reads only what root, the kernel or the node's programs have written."""
USES = "fullmatch|match|search|subn?|split|findall|finditer"
VALUES = {family(key): value for key, (_, value) in samples().items()} | {
    "mp": "local:1,mp=/a,mountoptions=nodev;,idmap=u:10:10:1;",
    "net": "virtio,bridge=vmbr0,trunks=10;20-30;40",
    "env": "A=1",
}


@cache
def sources() -> dict[str, str]:
    names = sorted(str(path.relative_to(SOURCE)) for path in SOURCE.rglob("*.py"))
    return {
        f"kvorum.{name[:-3].replace('/', '.')}".removesuffix(".__init__"): (SOURCE / name).read_text()
        for name in names
        if not name.startswith(ONLY_ROOTS_TEXT)
    }


def parameters(chance: random.Random) -> Cases:
    seen = set()
    for method in all_methods():
        for key, field in method.parameters.model_fields.items():
            rules = [each for each in field.metadata if "Schema" not in type(each).__name__]
            has_own_check = method.parameters.__pydantic_decorators__.field_validators
            if (kind := repr((field.annotation, rules, has_own_check and (key, method.path)))) not in seen:
                seen.add(kind)
                name, decode = field.alias or key, Decoder(method.parameters).decode
                runs = [Run(chance.choice(("4", "a")), unit, "!") for unit in UNITS]
                yield f"{method.path} {name}", lambda text, n=name, d=decode: d({}, [(n, text)]), runs


def settings(chance: random.Random) -> Cases:
    for schema in (each.schema for each in CLASSES.values()):
        for key in {schema.option(key): key for key in schema.names()}.values():
            yield key, partial(schema.normalize, key), runs_in(VALUES.get(family(key), "a=1,"), chance)


def files(chance: random.Random) -> Cases:
    for template, sample in SAMPLES.items():
        path = path_of(template)
        known = SimpleNamespace(
            path=path, names=lambda _: (), text=lambda _: "", published=lambda _: {}, today=date.today
        )
        check = CLUSTER_FILES.find(path).check
        list(check(sample, known))
        yield path, lambda text, c=check, k=known: list(c(text, k)), chance.sample(runs_in(sample, chance), 6)
    backup = SAMPLES[CONTAINER].replace("replicate=0", "size=1G") + "lxc.idmap: u 10 10 1\n[s10]\n"
    yield "pct.conf", lambda text: plan_of(text, RestoreOptions(100, ""), None, bool), runs_in(backup, chance)


def parsers(chance: random.Random) -> Cases:
    """Yields each function and class method whose name begins with ``parse``, and that takes one text."""
    for name in (name for name, text in sources().items() if re.search(r"def _?parse", text)):
        module = importlib.import_module(name)
        classes = [each for each in vars(module).values() if inspect.isclass(each)]
        found = (getattr(o, key) for o in (module, *classes) for key in vars(o) if re.match("_?parse", key))
        for parse in (each for each in found if callable(each) and getattr(each, "__module__", "") == name):
            needed = [
                p.annotation for p in inspect.signature(parse).parameters.values() if p.default is p.empty
            ]
            if needed in (["str"], ["bytes"]):
                read = parse if needed == ["str"] else lambda text, parse=parse: parse(text.encode())
                yield f"{name}.{parse.__qualname__}", read, runs_in("a", chance)


def expressions(chance: random.Random) -> Cases:
    """Yields each literal expression and each compiled constant, used as its module uses it.

    An expression that gets only the start of a text, such as ``line[:200]``, is left out.
    """
    for name, text in sources().items():
        if "\nimport re\n" not in text:
            continue
        literals = re.findall(rf"""\bre\.({USES})\(\s*(r?"[^"\n]*"|r?'[^'\n]*'),(.*)""", text)
        found = [(use, re.compile(ast.literal_eval(each), _flags(rest))) for use, each, rest in literals]
        constants = vars(importlib.import_module(name)) if "re.compile" in text else {}
        found += [
            (use, constants.get(key))
            for key, use in re.findall(rf"\b([A-Z_0-9]+)\.({USES})\b(?!\(\w+\[:\d)", text)
        ]
        for use, pattern in found:
            if isinstance(pattern, re.Pattern) and isinstance(pattern.pattern, str):
                read = getattr(pattern, use if use.endswith("ch") else "findall")
                yield f"{name} {use} {pattern.pattern}", read, runs_for(pattern)


def _flags(arguments: str) -> int:
    return sum({getattr(re, name) for name in re.findall(r"\bre\.([A-Z]+)\b", arguments)})


@pytest.mark.parametrize("find", [parameters, settings, files, parsers, expressions])
def test_the_time_to_read_a_text_grows_linearly(find) -> None:
    cases, slow = list(find(random.Random(SEED))), []
    assert len(cases) > 20
    with measuring():
        for label, read, runs in cases:
            if run := next((run for run in runs if is_superlinear(read, run)), None):
                slow.append(f"{label}: {run}")
            gc.collect(0)
    assert not slow, "\n".join((f"seed {SEED}", *slow))


def test_every_parameter_has_a_length_limit() -> None:
    text = "a" * (8 << 20)
    for model in {method.parameters for method in all_methods()}:
        for name in {family(key): field.alias or key for key, field in model.model_fields.items()}.values():
            with pytest.raises(ParameterError, match="may only be"):
                check_lengths(model, [(name, text)])


async def test_lengths_and_rights_are_checked_before_any_setting_is_read(tmp_path: Path) -> None:
    daemon, nobody = daemon_in(tmp_path, MemoryStore("n1")), Identity("nobody@pve")
    required = {"ostemplate": "a", "source": "a:b.ova", "storage": "local", "image": "a", "vmid": "100"}
    methods = [
        m
        for m in all_methods()
        if issubclass(m.parameters, WithSettings) or "sshkeys" in m.parameters.model_fields
    ]
    assert len(methods) >= 7
    for method in methods:
        match = daemon.router.match(method.verb, method.path.format(node="n1", vmid=100))
        fields = method.parameters.model_fields
        pairs = [pair for pair in required.items() if pair[0] in fields]
        pairs.append(("net0" if "net0" in fields else "sshkeys", "invalid\n!"))
        await match.load()
        with pytest.raises(ParameterError, match="may only be"):
            daemon.caller.authorise(match, nobody, [("pool", "a" * MAX_CHARACTERS), ("pool", "a")])
        with pytest.raises(PermissionDenied):
            await daemon.caller.answer(match, nobody, pairs)


def test_the_largest_settings_are_written_in_linear_work() -> None:
    def work(count: int) -> int:
        new = {f"mp{n}": f"local:1,mp=/{n}" for n in range(count)}
        return lines_run(
            lambda: Document.parse("").edit(new).with_section("a", new).edit(new).with_section("a", new)
        )

    assert work(256) < 10 * work(32)
