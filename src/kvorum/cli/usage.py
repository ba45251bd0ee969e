"""Generates the help texts from the table of commands. Does no I/O."""

from __future__ import annotations

from kvorum.cli.table import Entry, Parameter, Table


def as_typed(text: str, program: str, parent: str) -> str:
    """Returns a help text whose usage lines have ``parent`` before the program's name: ``kvorum qm``."""
    if not parent:
        return text
    starts = (f"USAGE: {program}", f"       {program} ", f"{program} ")
    return "".join(
        line.replace(program, f"{parent} {program}", 1) if line.startswith(starts) else line
        for line in text.splitlines(keepends=True)
    )


def synopsis(entry: Entry) -> str:
    """Returns the usage in one line: ``qm start <vmid> [OPTIONS]``."""
    words = [f"{entry.program} {entry.name}".rstrip()]
    for argument in entry.arguments:
        name = argument.removesuffix("...")
        parameter = entry.method.parameter(name)
        label = f"<{name}>" + ("..." if argument.endswith("...") else "")
        words.append(label if parameter is None or parameter.required else f"[{label}]")
    parameters = options(entry)
    words += [f"--{p.name} {kind(p)}" for p in parameters if p.required and not p.ask]
    return " ".join(words + (["[OPTIONS]"] if any(not p.required for p in parameters) else []))


def command_help(entry: Entry) -> str:
    """Returns the help for one command: its usage, description, arguments and options."""
    lines = [f"USAGE: {synopsis(entry)}", ""]
    if entry.method.summary:
        lines += [f"  {line}".rstrip() for line in entry.method.summary.splitlines()] + [""]
    for argument in entry.arguments:
        if parameter := entry.method.parameter(argument.removesuffix("...")):
            lines += _describe(f"<{parameter.name}>", parameter)
    for parameter in options(entry):
        lines += _describe(f"--{parameter.name}", parameter)
    for title, group in entry.method.groups.items():
        lines += [f"{title}:", "", *(f"  --{name:<17} {text}" for name, text in group), ""]
    return "\n".join(lines).rstrip() + "\n"


def program_help(table: Table, program: str, prefix: str = "", *, verbose: bool = False) -> str:
    """Returns the help that lists a program's commands.

    Only commands that begin with ``prefix`` are listed. ``verbose`` adds their descriptions.
    """
    if table.is_command(program):
        return command_help(table.entry(program, ""))
    entries = [table.entry(program, name) for name in table.names(program) if f"{name} ".startswith(prefix)]
    lines = [f"USAGE: {program} <COMMAND> [ARGS] [OPTIONS]", ""]
    for entry in entries:
        lines.append(f"       {synopsis(entry)}")
        if verbose and entry.method.summary:
            lines.append(f"           {entry.method.summary.splitlines()[0]}")
    lines += ["", f"       {program} help [COMMAND] [--verbose]"]
    return "\n".join(lines) + "\n"


def options(entry: Entry) -> list[Parameter]:
    """Returns the parameters that are given as options."""
    positional = {argument.removesuffix("...") for argument in entry.arguments}
    hidden = positional | set(entry.fixed) | ({"node"} if "{node}" in entry.method.path else set())
    return [p for name, p in sorted(entry.method.parameters.items()) if name not in hidden]


def kind(parameter: Parameter) -> str:
    """Returns the type of a parameter as the help shows it: ``<integer>`` or ``<raw | qcow2>``."""
    if parameter.enum:
        return f"<{' | '.join(parameter.enum)}>"
    return "<1|0>" if parameter.type == "boolean" else f"<{parameter.type}>"


def _describe(label: str, parameter: Parameter) -> list[str]:
    """Returns the name, type and default of a parameter in one line, and its description below."""
    default = f"   (default={parameter.default})" if parameter.default not in (None, "", []) else ""
    lines = [f"  {label:<12} {kind(parameter)}{default}"]
    if parameter.description:
        lines += [f"             {line}" for line in parameter.description.splitlines()]
    return [*lines, ""]
