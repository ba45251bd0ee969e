"""Fills a template with values, within a limit on the size of the result and on the work."""

from __future__ import annotations

import html
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from kvorum.notifications.templates.helpers import HELPERS, Table, member, text
from kvorum.notifications.templates.syntax import (
    Block,
    Constant,
    Expression,
    Output,
    Part,
    TemplateError,
    Variable,
    parse,
)

MAX_CHARACTERS = 1 << 20
"""The maximum length of a result, so that no template can fill the memory."""
MAX_WORK = 16 * MAX_CHARACTERS
"""The limit on the characters that helpers may create. It keeps a template from running for long."""
_STEP = 200
"""The work that each value and each round of a loop counts as."""


@dataclass(frozen=True, slots=True)
class _Scope:
    """The value of an ``#each`` or ``#with`` block, and the names that the block adds, such as ``@index``."""

    this: object
    names: Mapping[str, object] = field(default_factory=dict)


def render(template: str, values: Mapping[str, object], *, escape_html: bool = False) -> str:
    """Returns the template, filled in with ``values``. A missing value is empty. Raises ``TemplateError``."""
    rendering = _Rendering(escape_html)
    rendering.parts(parse(template), [_Scope(values, {"@root": values})])
    return "".join(rendering.out)


class _Rendering:
    def __init__(self, escape_html: bool) -> None:
        self.out: list[str] = []
        self._escape = escape_html
        self._length = self._work = 0
        self._line = 1

    def parts(self, parts: Sequence[Part], scopes: Sequence[_Scope]) -> None:
        for part in parts:
            if isinstance(part, str):
                self._emit(part)
                continue
            self._line = part.line
            value = self._evaluate(part.value, scopes)
            if not isinstance(part, Output):
                self._block(part, value, scopes)
            elif self._escape and isinstance(value, Table):
                self._emit(value.html())
            else:
                self._emit(html.escape(text(value)) if self._escape and not part.is_raw else text(value))

    def _block(self, block: Block, value: object, scopes: Sequence[_Scope]) -> None:
        is_true = bool(value) or (type(value) is int and (block.includes_zero or block.name == "with"))
        if block.name == "each" and value and isinstance(value, Mapping | list | tuple):
            pairs = list(value.items() if isinstance(value, Mapping) else enumerate(value))
            for index, (key, item) in enumerate(pairs):
                self._spend(_STEP)
                names = {"@key": key, "@index": index, "@first": index == 0, "@last": index == len(pairs) - 1}
                names.update(zip(block.aliases, (item, key), strict=False))
                self.parts(block.parts, [*scopes, _Scope(item, names)])
        elif block.name == "with" and is_true:
            self.parts(block.parts, [*scopes, _Scope(value, dict.fromkeys(block.aliases[:1], value))])
        elif block.name == ("if" if is_true else "unless"):
            self.parts(block.parts, scopes)
        else:
            self.parts(block.otherwise or (), scopes)

    def _evaluate(self, expression: Expression, scopes: Sequence[_Scope]) -> object:
        self._spend(_STEP)
        if isinstance(expression, Constant):
            return expression.value
        if isinstance(expression, Variable):
            return _look_up(expression, scopes)
        arguments = [self._evaluate(argument, scopes) for argument in expression.arguments]
        try:
            result = HELPERS[expression.helper].function(*arguments)
        except (TypeError, ValueError, OverflowError, OSError):  # its text could quote a secret
            raise TemplateError(self._line, f"the helper '{expression.helper}' can't use its value") from None
        self._spend(len(str(result)) if isinstance(result, str | Table) else 0)
        return result

    def _emit(self, piece: str) -> None:
        self._length += len(piece)
        self._spend(1)
        self.out.append(piece)

    def _spend(self, work: int) -> None:
        self._work += work
        if self._length > MAX_CHARACTERS or self._work > MAX_WORK:
            raise TemplateError(
                self._line, f"the text has more than {MAX_CHARACTERS} characters, or takes too long to create"
            )


def _look_up(variable: Variable, scopes: Sequence[_Scope]) -> object:
    parts = variable.parts
    visible = scopes[::-1][variable.up :]
    if variable.is_local or not parts:
        value = visible[0].this if visible else None
    elif named := [scope.names[parts[0]] for scope in visible if parts[0] in scope.names]:
        value, parts = named[0], parts[1:]
    else:
        objects = (scope.this for scope in visible if isinstance(scope.this, Mapping))
        value = next((this for this in objects if parts[0] in this), None)
    for part in parts:
        value = member(value, part)
    return value
