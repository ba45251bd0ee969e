"""Tests that each code is declared once, is used as declared, and has wholly German sentences."""

from __future__ import annotations

import ast
import importlib
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from generators.codes import placeholders, problem_types, quoted_values, reasons

from kvorum.core.findings import Finding, Reason
from kvorum.core.problems import Object, ProblemType
from kvorum.guests.model import fit
from kvorum.monitoring.problems import report
from kvorum.network.sdn import checks
from kvorum.network.sdn.problems import UNFIT
from kvorum.notifications.problems import _problem
from kvorum.notifications.states import TargetState

ROOT = Path(__file__).parents[4]
TYPES = {each.code: each for each in problem_types()}
ENGLISH = re.compile(r"\b(the|is|are|has|have|not|and|or|of|with|because|it|its|can't)\b", re.I)
QUOTED = re.compile(r"„[^“]*“|'[^']*'|\{\w+\}|\S*[/=_]\S*")
"""Matches commands, paths and placeholders."""


@cache
def sources() -> dict[str, str]:
    """Returns the source code by the module's name."""
    files = (ROOT / "src/kvorum").rglob("*.py")
    return {
        ".".join(each.relative_to(ROOT / "src").with_suffix("").parts): each.read_text() for each in files
    }


def german(file: str, table: str) -> dict[str, str]:
    body = (ROOT / "ui/src/i18n" / file).read_text().partition(f"  {table}: {{\n")[2].partition("\n  },")[0]
    return {key: text for key, _, text in re.findall(r"""^    "?([\w/-]+)"?:\s+(["'])(.*)\2,$""", body, re.M)}


def uses() -> Iterator[tuple[ProblemType | Reason, set[str]]]:
    """Yields each call that makes a declared problem or reason, with the names of its arguments."""
    for name, source in sources().items():
        for call in ast.walk(ast.parse(source)) if re.search(r"[A-Z]\.(at|found)\(", source) else ():
            match call:
                case ast.Call(ast.Attribute(ast.Name(constant), "at" | "found")):
                    declared = getattr(importlib.import_module(name), constant, None)
                    if isinstance(declared, ProblemType | Reason):
                        yield declared, {str(word.arg) for word in call.keywords}


def test_each_call_passes_what_its_declaration_names() -> None:
    found = list(uses())
    assert len(found) > 150
    for declared, given in found:
        texts, needed = [declared.message, declared.remedy], set[str]()
        if isinstance(declared, ProblemType):
            texts += (case.message + case.remedy for case in declared.cases.values())
            needed = set(declared.values.split())
        needed |= {name.lower() for name in placeholders(" ".join(texts))}
        assert needed - given <= ({"remedy"} if "reason" in given else set()), declared.code
        assert given <= needed, declared.code


def test_only_a_declaration_or_a_report_makes_a_problem() -> None:
    makers = [
        name
        for name, source in sources().items()
        if re.search(r"core\.problems import .*\bProblem\b", source)
        and re.search(r"(?<![\w.])Problem\(", source)
    ]
    assert makers == ["kvorum.monitoring.problems.report"]


def test_only_one_function_takes_a_sentence_apart() -> None:
    splits = [name for name, source in sources().items() if 'partition("; ")' in source]
    assert splits == ["kvorum.core.findings"]


def test_the_page_s_own_english_uses_only_values() -> None:
    for declared in TYPES.values():
        texts = (each.page_message + each.page_remedy for each in (declared, *declared.cases.values()))
        assert placeholders(" ".join(texts)) <= {"guest", *declared.values.split()}, declared.code


def test_a_remedy_with_a_command_for_a_guest_or_the_api_has_one_for_the_page() -> None:
    command = re.compile(
        r"(qm|pct|\{program\}) |pvesh |pvesr (?!verify)|ha-manager set|pvecm (status|upgrade)"
    )
    assert [
        code for code, each in TYPES.items() if command.search(each.remedy) and not each.page_remedy
    ] == []


def test_each_problem_is_wholly_german() -> None:
    texts, everything = german("deProblems.ts", "problemTexts"), "".join(sources().values())
    assert TYPES.keys() == {key for key in texts if "/" not in key}, (
        'each code needs "code": "Message.|Remedy." in problemTexts of ui/src/i18n/deProblems.ts'
    )
    for key, text in texts.items():
        code, _, cause = key.partition("/")
        declared = TYPES[code]
        names = {*declared.values.split()} - quoted_values(declared)
        assert placeholders(text) <= names | ({"guest"} if "vmid" in names else set()), key
        assert re.fullmatch(r"[^|]+\|[^|]+", text), f"{key} would keep one of the server's sentences"
        assert not ENGLISH.search(QUOTED.sub("", text)), key
        as_member = cause.upper().replace("-", "_")
        assert (
            cause in ("", *declared.cases) or f'"{cause}"' in everything or f" {as_member} = " in everything
        ), key


def test_each_reason_is_wholly_german() -> None:
    texts = german("deProblems.ts", "problemReasons")
    declared = {each.code: placeholders(each.message + each.remedy) for each in reasons()}
    assert declared.keys() <= texts.keys()
    declared |= {code: {"key", "value"} for code in fit.Code}
    for code, text in texts.items():
        assert placeholders(text) <= declared[code] and not ENGLISH.search(QUOTED.sub("", text)), code


def test_each_finding_before_a_migration_is_wholly_german() -> None:
    found, unknown = german("deFit.ts", "found"), german("deFit.ts", "unknown")
    assert found.keys() == set(fit.Code) and unknown.keys() == {code for code in fit.Code if code.unknown}
    assert placeholders(" ".join([*found.values(), *unknown.values()])) <= {"node", "key", "value"}


def test_a_reason_keeps_its_code_on_the_way_to_other_nodes() -> None:
    reason = checks.NO_DNSMASQ.found(node="n1", network="lab")
    problem = UNFIT.at(Object.node("n1"), network="lab", node="n1", reason=reason)
    (arrived,) = report.decode("n1", report.encode("n1", [problem])) or ()
    assert arrived.message == "Node n1 lacks dnsmasq for network 'lab'."
    assert arrived.remedy == "Run 'apt install dnsmasq-base' there."
    assert arrived.values == {
        "network": "lab",
        "node": "n1",
        "reason": reason.message,
        "remedy": reason.remedy,
    }
    assert arrived.reason == {"code": "network-lacks-dnsmasq", "values": {"node": "n1", "network": "lab"}}


def test_braces_in_a_value_stay_as_they_are() -> None:
    problem = UNFIT.at(Object.node("n1"), network="lab", node="n1", reason=Finding("", "{node} {", "}"))
    assert (problem.message, problem.reason) == ("{node} {.", None)


def test_a_missing_sendmail_has_its_cause() -> None:
    for target in ("", "mail-to-root"):
        assert _problem(target, TargetState(error_code="no-sendmail")).values["cause"] == "no-sendmail"
