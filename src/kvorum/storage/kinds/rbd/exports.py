"""Shows an image in Ceph as a file, for swtpm, which knows only files.

qemu-storage-daemon mounts the image on an empty file (FUSE). It outlives pvedaemon, as the guest does, and
its pid is in a file beside the mount. All functions block.
"""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

import psutil

from kvorum.core.programs import run_blocking
from kvorum.storage.errors import StorageError
from kvorum.storage.host import programs
from kvorum.storage.images.protocol import protocol_options

_PROGRAM = "qemu-storage-daemon"
_START_S, _END_S = 30.0, 10.0


def start(image: Path, file: Path) -> int:
    """Show ``image`` at ``file``, unless it is there already. Returns the pid. Raises ``StorageError``."""
    if (running := _process(file)) is not None:
        return running.pid
    end(file)
    file.touch(0o600)
    node = {**protocol_options(image), "node-name": "image", "cache": {"direct": True}}
    export = {"type": "fuse", "id": "file", "node-name": "image", "mountpoint": str(file), "writable": True}
    options = ("--blockdev", json.dumps(node), "--export", json.dumps(export))
    try:
        programs.run([_PROGRAM, *options, "--pidfile", str(_pid_file(file)), "--daemonize"], _START_S)
        return int(_pid_file(file).read_text())
    except (StorageError, OSError, ValueError) as error:
        end(file)
        raise StorageError(f"'{file.stem}' can't be opened as a file: {error}") from None


def end(file: Path) -> None:
    """Undo ``start``, also if the process has died. Does nothing if the file does not exist."""
    if (process := _process(file)) is not None:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.terminate()
            try:
                process.wait(_END_S)
            except psutil.TimeoutExpired:
                process.kill()
    with contextlib.suppress(FileNotFoundError):
        try:
            file.unlink()
        except OSError:
            run_blocking(["fusermount3", "-uqz", "--", file], _END_S)
            file.unlink()
    _pid_file(file).unlink(missing_ok=True)


def _pid_file(file: Path) -> Path:
    return file.with_suffix(".pid")


def _process(file: Path) -> psutil.Process | None:
    with contextlib.suppress(OSError, ValueError, psutil.Error):
        process = psutil.Process(int(_pid_file(file).read_text()))
        if str(_pid_file(file)) in process.cmdline():
            return process
    return None
