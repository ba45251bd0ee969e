"""Describes ``kvorum serve`` for the man page, using its argparse definition."""

from __future__ import annotations

import argparse

from generators.man_pages import Command
from kvorum.server.serve import parser


def commands() -> list[Command]:
    """Returns the one command that ``kvorum`` has of its own in the package."""
    options = {}
    for action in parser()._actions:
        if not isinstance(action, argparse._HelpAction):
            value = "" if action.nargs == 0 else f" <{action.dest}>"
            options[f"{action.option_strings[-1]}{value}"] = (action.help or "") % {"default": action.default}
    return [Command("kvorum serve [OPTIONS]", "Run one node in the foreground, without a cluster.", options)]
