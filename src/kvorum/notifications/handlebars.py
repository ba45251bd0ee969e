"""Renders the Handlebars templates of webhooks and notifications. Does no I/O.

    render("{{#if fields.[job-id]}}Job {{fields.[job-id]}}: {{/if}}{{escape title}}", values)

This module supports these parts of Handlebars:

- Variables. A missing variable renders as an empty string.
- The blocks ``{{#if}}``, ``{{#unless}}`` and ``{{#each}}``, each with an optional ``{{else}}``.
- Helpers. Their arguments may be variables, strings, numbers, or helper calls in parentheses.
- Comments, and ``{{~ ~}}`` to strip whitespace.

If a line contains nothing but a block's tag, the whole line is left out of the result (handlebarsjs.com,
"Whitespace control").
"""

from __future__ import annotations

import html
import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from urllib.parse import quote

Helper = Callable[..., object]
MAX_CHARACTERS = 1 << 20
"""The maximum length of a result, so that no template can fill the memory."""
_COST = 50
"""Each variable and each loop iteration counts as this many extra characters of output.

Output is limited to ``MAX_CHARACTERS``. So even a template that produces little text can't run for long.
"""
_TAG = re.compile(
    r"\{\{!--.*?--~?\}\}|\{\{\{(?P<raw>[^{}]*)\}\}\}|\{\{(?P<left>~?)(?P<tag>[^{}]*?)(?P<right>~?)\}\}",
    re.DOTALL,
)
_TOKEN = re.compile(
    r"""\s*(?:(?P<paren>[()])|"(?P<double>[^"]*)"|'(?P<single>[^']*)'|(?P<name>(?:\[[^\]]*\]|[^\s()"'\[])+))"""
)
_PART = re.compile(r"\[([^\]]*)\]|([^.\[\]/]+)")
_NUMBER = re.compile(r"-?\d+")


class TemplateError(ValueError):
    """A template can't be rendered. The message says why."""


def _size(count: object) -> str:
    number = float(str(count))
    for unit in ("B", "KiB", "MiB", "GiB"):
        if number < 1024:
            return f"{number:.0f} B" if unit == "B" else f"{number:.2f} {unit}"
        number /= 1024
    return f"{number:.2f} TiB"


def _duration(seconds: object) -> str:
    hours, rest = divmod(round(float(str(seconds))), 3600)
    minutes, extra_seconds = divmod(rest, 60)
    return " ".join(
        [f"{hours}h"] * bool(hours) + [f"{minutes}m"] * bool(hours or minutes) + [f"{extra_seconds}s"]
    )


HELPERS: Mapping[str, Helper] = {
    "url-encode": lambda value: quote(_text(value), safe=""),
    "escape": lambda value: json.dumps(_text(value), ensure_ascii=False)[1:-1],
    "json": lambda value: json.dumps(value, ensure_ascii=False, default=_text),
    "human-bytes": _size,
    "duration": _duration,
}
"""The helper functions that every template can call, by name."""


@dataclass(slots=True)
class _Block:
    """A parsed block, such as ``{{#if}}…{{/if}}``. The root of a template is also a block."""

    name: str = ""
    arguments: str = ""
    parts: list[str | _Output | _Block] = field(default_factory=list)
    otherwise: list[str | _Output | _Block] | None = None

    def add(self, part: str | _Output | _Block) -> None:
        (self.parts if self.otherwise is None else self.otherwise).append(part)


@dataclass(frozen=True, slots=True)
class _Output:
    expression: str
    raw: bool


def render(template: str, values: Mapping[str, object], *, escape_html: bool = False) -> str:
    """Returns the template, filled in with ``values``. Raises ``TemplateError``."""
    out: list[str] = []
    _Rendering(out, escape_html).parts(_parse(template).parts, [values])
    return "".join(out)


def _parse(template: str) -> _Block:
    stack, position, trim = [_Block()], 0, False
    for match in _TAG.finditer(template):
        text = template[position : match.start()]
        position = match.end()
        tag = (match["tag"] or "").strip()
        is_block = match["raw"] is None and (
            match["tag"] is None or tag[:1] in ("#", "/", "!") or tag == "else"
        )
        line_end = re.match(r"[ \t]*(?:\r?\n|\Z)", template[position:])
        line_start = re.search(r"(?:\A|\n)[ \t]*\Z", template[: match.start()])
        if trim:
            text = text.lstrip()
        if is_block and line_end and line_start:
            text = text.rstrip(" \t")
            position += line_end.end()
        stack[-1].add(text.rstrip() if match["left"] else text)
        trim = bool(match["right"])
        if match["raw"] is not None:
            stack[-1].add(_Output(match["raw"], True))
        elif tag.startswith("#"):
            name, _, arguments = tag[1:].strip().partition(" ")
            if name not in ("if", "unless", "each"):
                raise TemplateError(f"'{{{{#{name}}}}}' is unknown: use #if, #unless or #each")
            stack.append(_Block(name, arguments))
        elif tag.startswith("/"):
            if len(stack) == 1 or stack[-1].name != tag[1:].strip():
                raise TemplateError(f"'{{{{{tag}}}}}' has no matching opening tag")
            block = stack.pop()
            stack[-1].add(block)
        elif tag == "else":
            if len(stack) == 1 or stack[-1].otherwise is not None:
                raise TemplateError("'{{else}}' is outside a block, or appears twice in one")
            stack[-1].otherwise = []
        elif match["tag"] is not None and not tag.startswith("!"):
            stack[-1].add(_Output(tag, False))
    if len(stack) > 1:
        raise TemplateError(f"'{{{{#{stack[-1].name}}}}}' has no end: add '{{{{/{stack[-1].name}}}}}'")
    rest = template[position:]
    stack[0].add(rest.lstrip() if trim else rest)
    return stack[0]


class _Rendering:
    def __init__(self, out: list[str], escape_html: bool) -> None:
        self._out = out
        self._escape = escape_html
        self._budget = MAX_CHARACTERS

    def parts(self, parts: Sequence[str | _Output | _Block], scopes: Sequence[Mapping[str, object]]) -> None:
        for part in parts:
            if isinstance(part, str):
                self._emit(part)
            elif isinstance(part, _Output):
                self._spend(_COST)
                text = _text(_evaluate(part.expression, scopes))
                self._emit(html.escape(text) if self._escape and not part.raw else text)
            elif part.name == "each":
                self._each(part, scopes)
            else:
                is_true = bool(_evaluate(part.arguments, scopes)) == (part.name == "if")
                self.parts(part.parts if is_true else part.otherwise or (), scopes)

    def _each(self, block: _Block, scopes: Sequence[Mapping[str, object]]) -> None:
        collection = _evaluate(block.arguments, scopes)
        pairs: list[tuple[object, object]] = []
        if isinstance(collection, Mapping):
            pairs = list(collection.items())
        elif isinstance(collection, Sequence) and not isinstance(collection, str):
            pairs = list(enumerate(collection))
        for index, (key, value) in enumerate(pairs):
            self._spend(_COST)
            loop_scope = {
                "this": value,
                "@key": key,
                "@index": index,
                "@first": index == 0,
                "@last": index == len(pairs) - 1,
            }
            self.parts(
                block.parts, [*scopes, loop_scope | dict(value) if isinstance(value, Mapping) else loop_scope]
            )
        if not pairs:
            self.parts(block.otherwise or (), scopes)

    def _emit(self, text: str) -> None:
        self._spend(len(text))
        self._out.append(text)

    def _spend(self, count: int) -> None:
        self._budget -= count
        if self._budget < 0:
            raise TemplateError(
                f"its text has more than {MAX_CHARACTERS} characters, or takes too long to create"
            )


def _evaluate(expression: str, scopes: Sequence[Mapping[str, object]]) -> object:
    tokens, position = [], 0
    while position < len(expression.rstrip()):
        match = _TOKEN.match(expression, position)
        if match is None:
            raise TemplateError(f"'{{{{{expression.strip()}}}}}' is not a valid expression")
        tokens.append(match)
        position = match.end()
    value, rest = _call(tokens, scopes)
    if rest:
        raise TemplateError(f"'{{{{{expression.strip()}}}}}' has an extra ')'")
    return value


def _call(
    tokens: Sequence[re.Match[str]], scopes: Sequence[Mapping[str, object]]
) -> tuple[object, Sequence[re.Match[str]]]:
    """Evaluate an expression's tokens, up to their end or to a closing parenthesis.

    Returns the value and the remaining tokens.
    """
    if not tokens:
        raise TemplateError("'{{}}' is empty; write a variable's name in it")
    name = tokens[0]["name"]
    if name in HELPERS and len(tokens) > 1 and tokens[1]["paren"] != ")":
        arguments, tokens = [], tokens[1:]
        while tokens and tokens[0]["paren"] != ")":
            value, tokens = _argument(tokens, scopes)
            arguments.append(value)
        try:
            return HELPERS[name](*arguments), tokens
        except (TypeError, ValueError) as error:
            raise TemplateError(f"the helper '{name}' got wrong arguments: {error}") from None
    value, tokens = _argument(tokens, scopes)
    if tokens and tokens[0]["paren"] != ")":
        raise TemplateError(f"'{name}' is not a helper; use {', '.join(HELPERS)}")
    return value, tokens


def _argument(
    tokens: Sequence[re.Match[str]], scopes: Sequence[Mapping[str, object]]
) -> tuple[object, Sequence[re.Match[str]]]:
    token = tokens[0]
    if token["paren"]:
        value, rest = _call(tokens[1:], scopes) if token["paren"] == "(" else (None, ())
        if not rest:
            raise TemplateError("the parentheses are not balanced")
        return value, rest[1:]
    if (text := token["double"] if token["double"] is not None else token["single"]) is not None:
        return text, tokens[1:]
    name = token["name"]
    return (int(name) if _NUMBER.fullmatch(name) else _look_up(name, scopes)), tokens[1:]


def _look_up(path: str, scopes: Sequence[Mapping[str, object]]) -> object:
    parts = [quoted or plain for quoted, plain in _PART.findall(path)]
    first, *others = parts or [""]
    value = next((scope[first] for scope in reversed(scopes) if first in scope), None)
    if first == "this" and value is None:
        value = scopes[0]
    for part in others:
        value = value.get(part) if isinstance(value, Mapping) else None
    return value


def _text(value: object) -> str:
    if value is None:
        return ""
    if isinstance(value, bool):
        return "true" if value else "false"
    return json.dumps(value, ensure_ascii=False) if isinstance(value, dict | list | tuple) else str(value)
