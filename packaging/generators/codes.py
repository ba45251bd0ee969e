"""Generates the page's English and the reference from the declared codes of problems and verdicts."""

from __future__ import annotations

import importlib
import json
import re
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path

import kvorum
from kvorum.core.findings import Reason
from kvorum.core.problems import Case, ProblemType, Trait, View
from kvorum.guests.model import fit
from kvorum.monitoring.problems.causes import TRAITS
from kvorum.monitoring.verdict import codes as verdicts

_HEAD = """\
/** The server's codes of problems and verdicts. `make generate` writes this file from their declarations. */

import type { Declared } from "../problems/model";
"""


def problem_types() -> list[ProblemType]:
    """Returns the types of problems that all packages declare, by code."""
    return _declared(ProblemType)


def reasons() -> list[Reason]:
    """Returns the reasons that all packages declare, by code."""
    return _declared(Reason)


@cache
def _module_variables() -> list[object]:
    root, variables = Path(kvorum.__file__).parent, list[object]()
    for path in sorted(root.rglob("*.py")):
        if re.search(r"^\w+ = (ProblemType|Reason)\(", path.read_text("utf-8"), re.M):
            name = ".".join(path.relative_to(root.parent).with_suffix("").parts)
            variables += vars(importlib.import_module(name)).values()
    return variables


def _declared[Declaration: (ProblemType, Reason)](kind: type[Declaration]) -> list[Declaration]:
    """Raises ``ValueError`` if a code is declared twice."""
    by_code: dict[str, Declaration] = {}
    for each in _module_variables():
        if isinstance(each, kind) and by_code.setdefault(each.code, each) is not each:
            raise ValueError(f"the code {each.code} is declared twice")
    return [by_code[code] for code in sorted(by_code)]


def placeholders(text: str) -> set[str]:
    """Returns the names in a sentence's braces."""
    return set(re.findall(r"\{(\w+)\}", text))


def texts(root: Path) -> dict[Path, str]:
    """Returns the generated files with their content. ``root`` is the repository."""
    types, reference = problem_types(), root / "docs" / "reference"
    traits = {trait.name: [each.code for each in types if trait in each.traits] for trait in Trait}
    return {
        TRAITS: json.dumps(traits, indent=1) + "\n",
        root / "ui" / "src" / "api" / "codes.generated.ts": _for_page(types),
        reference / "problems.md": _problems_page(reference / "problems.md", types),
        reference / "verdicts.md": _verdicts_page(reference / "verdicts.md"),
    }


def _for_page(types: list[ProblemType]) -> str:
    problems, sentences = dict[str, object](), dict[str, object]()
    for each in types:
        for key, case in {
            each.code: Case(),
            **{f"{each.code}/{k}": v for k, v in each.cases.items()},
        }.items():
            problems[key] = _facts(each, case)
            sentences[key] = _sentences(each, case)
    declared = {code.value: code.declared for code in verdicts.Code}
    tables: Mapping[str, Mapping[str, object]] = {
        "PROBLEMS: Readonly<Partial<Record<string, Declared>>>": problems,
        "PROBLEM_TEXTS: Readonly<Record<string, string>>": sentences,
        "VERDICTS": {
            code: {"part": each.part, "text": each.page or each.words, "isAbsence": each.is_absence}
            for code, each in declared.items()
        },
        "VERDICT_CAUSES: Readonly<Partial<Record<string, string>>>": verdicts.CAUSES,
        "FIT_FOUND: Readonly<Record<string, string>>": {code: code.found for code in fit.Code},
        "FIT_UNKNOWN: Readonly<Record<string, string>>": {c: c.unknown for c in fit.Code if c.unknown},
    }
    return _HEAD + "".join(
        f"\nexport const {name} = {{\n{''.join(_rows(table))}}};\n" for name, table in tables.items()
    )


def _rows(table: Mapping[str, object]) -> Iterator[str]:
    return (f'  "{key}": {json.dumps(value, ensure_ascii=False)},\n' for key, value in table.items())


def _facts(declared: ProblemType, case: Case) -> dict[str, object]:
    """Returns the page's ``Declared``."""
    view = case.view or declared.view or View()
    facts = {
        "view": {name: tab for name, tab in view._asdict().items() if tab},
        "button": declared.button if case.button is None else case.button,
        "isUnsettled": Trait.UNSETTLED in declared.traits,
        "quotes": bool(quoted_values(declared)),
    }
    return {name: fact for name, fact in facts.items() if fact}


def quoted_values(declared: ProblemType) -> set[str]:
    """Returns the values that are English prose. A ``cause`` is a code, unless the message quotes it."""
    return {*declared.values.split()} & ({"reason", "remedy"} | ({"cause"} & placeholders(declared.message)))


def _sentences(declared: ProblemType, case: Case) -> str:
    """Returns "MESSAGE|REMEDY". The page shows the server's own sentence for an empty half."""
    known = {"guest", *declared.values.split()}
    halves = (
        (case.page_message, case.message, declared.page_message, declared.message),
        (case.page_remedy, case.remedy, declared.page_remedy, declared.remedy),
    )
    return "|".join(_sentence(known, *each) for each in halves)


def _sentence(known: set[str], page_of_case: str, of_case: str, page: str, usual: str) -> str:
    if own := page_of_case or (not of_case and page):
        return own
    names = placeholders(text := of_case or usual)
    return text if "guest" in names and names <= known else ""


def _problems_page(page: Path, types: list[ProblemType]) -> str:
    """Keeps the page's introduction, and writes a section for each page of the manual."""
    sections: dict[str, list[str]] = {}
    for each in types:
        title = (page.parents[1] / each.manual).read_text("utf-8").partition("\n")[0].removeprefix("# ")
        head = f"## {title}\n\nSee [the manual](../{each.manual}).\n\n| code | severity | values | message |"
        rows = sections.setdefault(f"{head}\n|---|---|---|---|", [])
        message = f"`{each.message}` {each.note}".rstrip()
        rows.append(f"| `{each.code}` | {each.severity} | {', '.join(each.values.split())} | {message} |")
    head = (
        "## Reasons\n\nA reason has one of these codes, or one of the check before a migration, or that "
        "of an [error](../api/errors.md).\n\n| code | message |\n|---|---|"
    )
    nested = head, [f"| `{each.code}` | `{each.message}` |" for each in reasons()]
    tables = ("\n".join([head, *rows]) for head, rows in (*sorted(sections.items()), nested))
    return "\n\n".join([page.read_text("utf-8").partition("\n\n## ")[0], *tables]) + "\n"


def _verdicts_page(page: Path) -> str:
    """Replaces the page's three tables."""
    parts = iter(("backup", "replica", "ha"))

    def table(match: re.Match[str]) -> str:
        part, declared = next(parts), (code.declared for code in verdicts.Code)
        rows = (f"| `{e.code}` | {e.level} | {e.meaning} |\n" for e in declared if e.part == part)
        return match[1] + "".join(rows)

    return re.sub(r"(\| code \| level \| meaning \|\n.*\n)(?:\|.*\n)*", table, page.read_text("utf-8"))
