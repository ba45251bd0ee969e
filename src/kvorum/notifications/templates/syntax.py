"""Parses a template into a tree, and finds every error that does not depend on the values."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from kvorum.notifications.templates.helpers import HELPERS

BLOCKS = ("if", "unless", "each", "with")
MAX_DEPTH = 64
"""How deeply blocks, and helpers' calls, may be nested. Each ``else if`` adds a level."""
MAX_TAG_CHARACTERS = 2000

_INSIDE = r"""(?:"(?:\\"|[^"\n])*+"|'(?:\\'|[^'\n])*+'|[^{}])*+"""
_TAG = re.compile(rf"\{{\{{(~?\{{{_INSIDE}\}}~?|{_INSIDE})\}}\}}")
_COMMENT = re.compile(r"\{\{(~?!--.*?--~?|~?!(?!--).*?)\}\}", re.DOTALL)
_TOKEN = re.compile(r"""\s*([()]|"(?:\\"|[^"])*+"|'(?:\\'|[^'])*+'|(?:\[[^\]]*\]|[^\s()"'\[])++)""")
_PART = re.compile(r"\[([^\]]*)\]?|([^.\[\]/]+)")
_NUMBER = re.compile(r"-?[0-9]{1,18}(\.[0-9]+)?")
_ELSE = re.compile(r"(?:else(?:\s+(.*))?|\^)", re.DOTALL)
_ALIASES = re.compile(r"\sas\s+\|([^|]*)\|$")
_INCLUDE_ZERO = " includeZero=true"
_CONSTANTS = {"true": True, "false": False, "null": None}


class TemplateError(ValueError):
    """A template is wrong, or can't be rendered. The message is like ``line 3: CAUSE``."""

    def __init__(self, line: int, cause: str) -> None:
        super().__init__(f"line {line}: {cause}")
        self.line, self.cause = line, cause


@dataclass(frozen=True, slots=True)
class Constant:
    """A string, a number, ``true``, ``false`` or ``null``."""

    value: object


@dataclass(frozen=True, slots=True)
class Variable:
    """A path such as ``fields.[job-id]``, ``../name``, ``this`` or ``@index``."""

    parts: tuple[str, ...]
    up: int = 0
    """The number of ``../`` at its start."""
    is_local: bool = False
    """Whether the path names its block with ``this``, ``./`` or ``../``, so that no other is searched."""


@dataclass(frozen=True, slots=True)
class Call:
    """The call of a helper."""

    helper: str
    arguments: tuple[Expression, ...]


Expression = Constant | Variable | Call


@dataclass(frozen=True, slots=True)
class Output:
    """A tag that prints a value. ``is_raw`` turns off the escaping for HTML."""

    line: int
    value: Expression
    is_raw: bool


@dataclass(slots=True)
class Block:
    """A block, such as ``{{#if x}}…{{else}}…{{/if}}``."""

    line: int
    name: str
    value: Expression
    aliases: Sequence[str] = ()
    """The names in ``as |item index|``."""
    includes_zero: bool = False
    is_chained: bool = False
    """Whether ``{{else if x}}`` has opened the block. It then ends together with the block around it."""
    parts: list[Part] = field(default_factory=list)
    otherwise: list[Part] | None = None

    def add(self, part: Part) -> None:
        """Append a part to the branch that is being parsed."""
        (self.parts if self.otherwise is None else self.otherwise).append(part)


Part = str | Output | Block


@dataclass(frozen=True, slots=True)
class _Tag:
    line: int
    text: str
    trims_left: bool
    trims_right: bool


def parse(template: str, *, strict: bool = False) -> list[Part]:
    """Returns the parts of a template. Raises ``TemplateError``.

    A ``{{`` that begins no tag is ordinary text, unless ``strict`` is set.
    """
    texts, tags = _split(template, strict)
    texts = _trimmed(texts, tags)
    stack = [Block(1, "", Constant(None), parts=[texts[0]])]
    for tag, text in zip(tags, texts[1:], strict=True):
        try:
            _add_tag(stack, tag)
        except ValueError as error:
            raise TemplateError(tag.line, str(error)) from None
        stack[-1].add(text)
    if len(stack) > 1:
        block = next(block for block in reversed(stack) if not block.is_chained)
        raise TemplateError(block.line, f"'{{{{#{block.name}}}}}' has no end: add '{{{{/{block.name}}}}}'")
    return stack[0].parts


def check(template: str, variables: Mapping[str, Collection[str] | None]) -> list[tuple[int, str]]:
    """Returns the line and the name of each variable that never has a value. Raises ``TemplateError``.

    ``variables`` maps each known name to the names of its fields, or to ``None`` if these are not checked.
    Names inside ``#each`` and ``#with`` are not checked, because they depend on the values.
    """
    unknown: dict[str, int] = {}
    for line, (first, *others) in _outer_paths(parse(template, strict=True)):
        if first not in variables:
            unknown.setdefault(first, line)
        elif others and (fields := variables[first]) is not None and others[0] not in fields:
            unknown.setdefault(f"{first}.{others[0]}", line)
    return [(line, name) for name, line in unknown.items()]


def _outer_paths(parts: Sequence[Part]) -> Iterator[tuple[int, tuple[str, ...]]]:
    for part in parts:
        if isinstance(part, str):
            continue
        pending = [part.value]
        for value in pending:
            if isinstance(value, Call):
                pending += value.arguments
            elif isinstance(value, Variable) and value.parts and value.parts[0] != "@root":
                yield part.line, value.parts
        if isinstance(part, Block):
            yield from _outer_paths(part.parts if part.name in ("if", "unless") else ())
            yield from _outer_paths(part.otherwise or ())


def _split(template: str, strict: bool) -> tuple[list[str], list[_Tag]]:
    """Returns the texts of a template, and the tags between them."""
    texts, tags = list[str](), list[_Tag]()
    pieces: list[str] = []
    position, line = 0, 1
    while (start := template.find("{{", position)) >= 0:
        text = template[position:start]
        line += text.count("\n")
        pieces.append(text.removesuffix("\\"))
        if text.endswith("\\") and not text.endswith("\\\\"):
            pieces.append("{{")
            position = start + 2
            continue
        is_comment = template.startswith(("{{!", "{{~!"), start)
        end = len(template) if is_comment else start + MAX_TAG_CHARACTERS
        if match := (_COMMENT if is_comment else _TAG).match(template, start, end):
            inside = match[1]
            content = inside.removeprefix("~").removesuffix("~").strip()
            tags.append(_Tag(line, content, inside.startswith("~"), inside.endswith("~")))
            texts.append("".join(pieces))
            pieces, position, line = [], match.end(), line + inside.count("\n")
        elif is_comment or (strict and not template.startswith("{{{", start)):
            raise TemplateError(line, "a '{{' has no end: add '}}'")
        else:
            pieces.append("{")
            position = start + 1
    return [*texts, "".join([*pieces, template[position:]])], tags


def _trimmed(texts: Sequence[str], tags: Sequence[_Tag]) -> list[str]:
    """Returns the texts without the blanks beside ``~``, and without lines that have only a block's tag."""
    starts, ends = [0] * len(texts), [len(text) for text in texts]
    for index, tag in enumerate(tags):
        before, after = texts[index], texts[index + 1]
        rest_of_line, newline, _ = after.partition("\n")
        _, earlier_newline, indent = before.rpartition("\n")
        if (
            (tag.text.startswith(("#", "/", "!")) or _ELSE.fullmatch(tag.text))
            and not (indent + rest_of_line).strip()
            and (earlier_newline or index == 0)
            and (newline or index == len(tags) - 1)
        ):
            ends[index], starts[index + 1] = len(before) - len(indent), len(rest_of_line + newline)
        if tag.trims_left:
            ends[index] = len(before.rstrip())
        if tag.trims_right:
            starts[index + 1] = len(after) - len(after.lstrip())
    return [text[start:end] for text, start, end in zip(texts, starts, ends, strict=True)]


def _add_tag(stack: list[Block], tag: _Tag) -> None:
    """Add a tag to the innermost open block. Raises ``ValueError``."""
    sign, rest = tag.text[:1], tag.text[1:].strip()
    if otherwise := _ELSE.fullmatch(tag.text):
        if len(stack) == 1 or stack[-1].otherwise is not None:
            raise ValueError("'{{else}}' is outside a block, or appears twice in one")
        stack[-1].otherwise = []
        if otherwise[1]:
            _open(stack, tag.line, otherwise[1]).is_chained = True
    elif sign == "#":
        _open(stack, tag.line, rest)
    elif sign == "/":
        while stack[-1].is_chained:
            stack.pop()
        if len(stack) == 1 or stack.pop().name != rest:
            raise ValueError(f"'{{{{{tag.text}}}}}' has no matching opening tag")
    elif sign in (">", "*", "^"):
        raise ValueError(f"tags that begin with '{sign}' are not supported; use #{', #'.join(BLOCKS)}")
    elif sign in ("{", "&"):
        stack[-1].add(Output(tag.line, _expression(rest.removesuffix("}")), is_raw=True))
    elif sign != "!":
        stack[-1].add(Output(tag.line, _expression(tag.text), is_raw=False))


def _open(stack: list[Block], line: int, text: str) -> Block:
    name = re.split(r"[\s(]", text, maxsplit=1)[0]
    if name not in BLOCKS:
        raise ValueError(f"'{{{{#{name}}}}}' is unknown: use #{', #'.join(BLOCKS)}")
    if len(stack) > MAX_DEPTH:
        raise ValueError(f"more than {MAX_DEPTH} blocks are nested")
    argument, *aliases = _ALIASES.split(text[len(name) :])
    value = _expression(argument.removesuffix(_INCLUDE_ZERO))
    block = Block(line, name, value, "".join(aliases).split(), argument.endswith(_INCLUDE_ZERO))
    stack[-1].add(block)
    stack.append(block)
    return block


def _expression(text: str) -> Expression:
    tokens, position, text = deque[str](), 0, text.strip()
    while position < len(text):
        if (match := _TOKEN.match(text, position)) is None:
            raise ValueError(f"a quotation mark or a '[' in '{text}' has no end")
        tokens.append(match[1])
        position = match.end()
    value = _call(tokens, 0)
    if tokens:
        raise ValueError(f"'{text}' has an extra ')'")
    return value


def _call(tokens: deque[str], depth: int) -> Expression:
    """Parse and remove the tokens up to their end or to a closing parenthesis."""
    if depth > MAX_DEPTH:
        raise ValueError(f"more than {MAX_DEPTH} parentheses are nested")
    name = tokens[0] if tokens else ""
    values = []
    while tokens and tokens[0] != ")":
        if (token := tokens.popleft()) != "(":
            values.append(_value(token))
            continue
        values.append(_call(tokens, depth + 1))
        if not tokens:
            raise ValueError("a '(' has no end: add ')'")
        tokens.popleft()
    if not values:
        raise ValueError("a value is missing; write a variable's name")
    if len(values) == 1:
        return values[0]
    if (helper := HELPERS.get(name)) is None:
        raise ValueError(f"'{name}' is not a helper; use {', '.join(HELPERS)}")
    count = len(values) - 1
    if count < helper.arguments or (count > helper.arguments and not helper.takes_more):
        raise ValueError(f"the helper '{name}' takes {('one value', 'two values')[helper.arguments - 1]}")
    return Call(name, tuple(values[1:]))


def _value(token: str) -> Expression:
    if token[0] in "\"'":
        return Constant(token[1:-1].replace(f"\\{token[0]}", token[0]))
    if number := _NUMBER.fullmatch(token):
        return Constant(float(token) if number[1] else int(token))
    if token in _CONSTANTS:
        return Constant(_CONSTANTS[token])
    up = token.count("..")
    parts = [quoted or plain for quoted, plain in _PART.findall(token)]
    if token.startswith("@.."):
        return Variable((f"@{''.join(parts[1:])}",), up)
    is_this = parts[:1] == ["this"]
    return Variable(tuple(parts[is_this:]), up, is_this or token.startswith("."))
