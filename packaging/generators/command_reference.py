"""Generates one Markdown page with all commands, one per line, from the table of commands. Does no I/O."""

from __future__ import annotations

from kvorum.cli.table import Entry, Table
from kvorum.cli.usage import synopsis

_HEAD = """\
# Commands

`make generate` generates this page, so don't edit it. Every command has more
options: `qm help migrate` shows those of `qm migrate`. A command's name may be shortened as long as
it is unique. Nearly all commands take `--output-format json`.
A few, such as `pvecm status`, always print text.

In a terminal, a task shows its steps, warnings, a progress bar and its result, and `help` begins with the
everyday commands. `--verbose` or a pipe gets the whole log, and all commands. Ctrl-C stops the task.

A command fails with the exit status 255 if its work is not done. One that acts on many guests tries all of
them first. `ha-manager` only gives orders to HA, and does not wait for them; `qm start` and `qm migrate` do.
`qm guest exec` succeeds whatever its program returns, and prints the `exitcode`. A repeated list such as
`--tags` adds up, and any other option that is given twice with different values is refused.

`pvesh get|set|create|delete PATH` calls any [method of the API](../api/README.md), `pvesh ls PATH`
lists what is below a path, and `pvesh usage PATH --verbose` explains the parameters.
"""


def page(table: Table) -> str:
    """Returns the command reference as Markdown, with one section for each program."""
    parts = [_HEAD]
    for program in table.programs:
        rows = [_row(table.entry(program, name)) for name in table.names(program)]
        parts.append("\n".join([f"## {program}", "", "| command | does |", "|---|---|", *rows, ""]))
    return "\n".join(parts)


def _row(entry: Entry) -> str:
    command = synopsis(entry).removesuffix(" [OPTIONS]").replace("|", "\\|")
    first = entry.method.summary.partition("\n")[0].partition(". ")[0].rstrip(".")
    return f"| `{command}` | {first.replace('``', '`').replace('|', chr(92) + '|')} |"
