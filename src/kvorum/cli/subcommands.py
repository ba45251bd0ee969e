"""Runs a node's commands as subcommands of ``kvorum``, because pip installs no ``qm``."""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from pathlib import Path

from kvorum.cli import small_programs
from kvorum.cli.main import main
from kvorum.core.paths import ROOT_VARIABLE, Paths, default_directory


def programs() -> list[str]:
    """Returns the names of all commands, such as ``qm``."""
    table = json.loads(Path(__file__).with_name("commands.json").read_bytes())["commands"]
    return sorted({"pvesh", *small_programs.PROGRAMS, *table})


def run(program: str, words: Sequence[str]) -> int:
    """Run a command, and return its exit status.

    The command uses the node in ``KVORUM_ROOT``. Without that variable, root uses the installed node if there
    is one. Everyone else uses the node that ``kvorum serve`` runs in its default directory.
    """
    uses_installed_node = os.geteuid() == 0 and Paths.system().database.exists()
    if not os.environ.get(ROOT_VARIABLE) and not uses_installed_node:
        os.environ[ROOT_VARIABLE] = str(default_directory())
    return main(program, words, parent="kvorum")
