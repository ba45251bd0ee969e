"""Starts an installed command, and skips the garbage collection that a short-lived process does not need."""

import gc
import os
import sys


def start(program: str) -> None:
    """Run the command and exit. To save time, the exit skips Python's clean-up of objects."""
    gc.set_threshold(100_000)  # most commands end before they need a collection
    from kvorum.cli.main import main

    status = main(program)
    try:
        for stream in filter(None, (sys.stdout, sys.stderr)):
            stream.flush()
    except OSError:
        sys.exit(status)  # Python tries again, and reports the error
    os._exit(status)
