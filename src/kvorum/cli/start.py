"""Starts an installed command, and skips the garbage collection that a short-lived process does not need."""

import gc
import os
import sys


def start(program: str) -> None:
    """Run the command, and end the process without freeing its objects one by one."""
    gc.set_threshold(100_000)  # most commands end before they need a collection
    from kvorum.cli.main import main

    status = main(program)
    try:
        for stream in filter(None, (sys.stdout, sys.stderr)):
            stream.flush()
    except OSError:
        sys.exit(status)  # Python tries again, and reports the error
    os._exit(status)
