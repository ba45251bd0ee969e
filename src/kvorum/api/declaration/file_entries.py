"""Shows the errors of hand-edited files in the API's lists, and lends the parameters' rules to the checks."""

from __future__ import annotations

import functools
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from typing import Annotated, Any

from pydantic import TypeAdapter, ValidationError

from kvorum.api.declaration.declare import Context, Parameters
from kvorum.api.declaration.decode import error_message
from kvorum.api.declaration.result_schema import TROUBLE
from kvorum.core.entry_checks import Key
from kvorum.core.sections import Problem
from kvorum.store.file_checks import FileChecks, shown

WHOLE_FILE = ""
"""The ``Listed.name`` of a method that returns a whole file as one object, which gets all of its errors."""


def keys_of(model: type[Parameters], without: Collection[str] = (), *, vital: bool = False) -> dict[str, Key]:
    """Returns the keys of an entry that may hold the same values as the parameters of an API method."""
    names = {field.alias or name: name for name, field in model.model_fields.items()}
    return {key: Key(_parser(model, name), vital=vital) for key, name in names.items() if key not in without}


def _parser(model: type[Parameters], name: str) -> Callable[[str], object]:
    @functools.cache
    def adapter() -> TypeAdapter[Any]:
        field = model.model_fields[name]
        annotation: Any = (
            Annotated[(field.annotation, *field.metadata)] if field.metadata else field.annotation
        )
        return TypeAdapter(annotation, config={"allow_inf_nan": False})

    def parse(text: str) -> object:
        try:
            return adapter().validate_python(text)
        except ValidationError as error:
            raise ValueError(error_message(error.errors(include_url=False)[0])) from None

    return parse


def mark(checks: FileChecks, ctx: Context, api_path: str, result: object) -> object:
    """Returns the result of a GET request, with ``TROUBLE`` in each row whose entry has an error.

    An error in an entry that no list can show becomes a warning of the answer. The messages quote the file,
    so they need ``Sys.Audit`` on ``/``, unless the list has a field for errors.
    """
    for template, listed in checks.files.listed_by(api_path, ctx.store):
        path = template.format(node=ctx.store.node)  # the method of a node's file runs on that node
        if not (problems := checks.problems(path)):
            continue
        if listed.name == WHOLE_FILE:
            if isinstance(result, dict) and ctx.allowed("/", "Sys.Audit"):
                result = {**result, TROUBLE: _text(path, problems)}
            continue
        by_entry = defaultdict[str, list[Problem]](list)
        for problem in problems:
            by_entry[problem.entry].append(problem)
        unlisted = by_entry.pop("", [])
        if ctx.allowed("/", "Sys.Audit"):
            ctx.warnings.extend(f"{path} {problem}" for problem in shown(unlisted))
        elif not listed.error:
            continue
        rows: list[Any] = list(result) if isinstance(result, list) else [result]
        for index, row in enumerate(rows):
            if isinstance(row, dict) and (found := by_entry.get(f"{listed.prefix}{row.get(listed.name)}")):
                rows[index] = {TROUBLE: _text(path, found), **row}
                if listed.error and TROUBLE in row:  # a row with a state warns about its runs
                    rows[index][TROUBLE] = f"{_text(path, found)}\n{row[TROUBLE]}"
                if listed.error and (fatal := next((each for each in found if each.fatal), None)):
                    rows[index][listed.error] = f"{path} {fatal}"
                    if listed.failures:
                        rows[index][listed.failures] = row.get(listed.failures) or 1
        result = rows if isinstance(result, list) else rows[0]
    return result


def _text(path: str, problems: Sequence[Problem]) -> str:
    return "\n".join(f"{path} {problem}" for problem in shown(problems))
