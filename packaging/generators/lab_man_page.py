"""Describes the ``kvorum`` commands for the man page, using their Click and argparse definitions."""

from __future__ import annotations

import argparse
from collections.abc import Iterator

import click

from generators.man_pages import Command
from kvorum.devtools.ha_simulator.command import ha
from kvorum.devtools.lab.commands import lab
from kvorum.server.serve import parser


def commands() -> list[Command]:
    """Returns ``kvorum serve``, and all commands of ``kvorum lab`` and ``kvorum ha``."""
    return [_serve(), *_group("kvorum lab", lab), *_group("kvorum ha", ha)]


def _serve() -> Command:
    options = {}
    for action in parser()._actions:
        if not isinstance(action, argparse._HelpAction):
            value = "" if action.nargs == 0 else f" <{action.dest}>"
            options[f"{action.option_strings[-1]}{value}"] = (action.help or "") % {"default": action.default}
    return Command("kvorum serve [OPTIONS]", "Run one node in the foreground, without a cluster.", options)


def _group(name: str, group: click.Group) -> Iterator[Command]:
    """Yields the man page entries for a group of commands, such as ``kvorum lab``.

    If the group has options of its own, an entry for them comes first. One entry for each subcommand follows.
    """
    if group_options := _options(group):
        yield Command(f"{name} [OPTIONS] <COMMAND>", _one_line(group.help), group_options)
    for subcommand, command in sorted(group.commands.items()):
        arguments = [_argument(param) for param in command.params if isinstance(param, click.Argument)]
        options = _options(command)
        usage = " ".join([name, subcommand, *arguments, *(["[OPTIONS]"] if options else [])])
        yield Command(usage, _one_line(command.help), options)


def _argument(argument: click.Argument) -> str:
    placeholder = f"<{argument.human_readable_name}>" + ("..." if argument.nargs != 1 else "")
    return placeholder if argument.required else f"[{placeholder}]"


def _options(command: click.Command) -> dict[str, str]:
    options = {}
    for option in command.params:
        if isinstance(option, click.Option):
            value = "" if option.is_flag else f" <{option.type.name.removesuffix(' range')}>"
            options[f"{option.opts[-1]}{value}"] = _one_line(option.help)
    return options


def _one_line(text: str | None) -> str:
    return " ".join((text or "").split())
