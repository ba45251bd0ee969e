"""Runs the backup worker, which reads one job from standard input and writes reports to standard output.

When the parent process exits, standard input closes. The worker then kills its own process group: itself and
the programs that it has started.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from contextlib import AbstractContextManager, nullcontext
from functools import partial

import msgspec

from kvorum.backup.errors import DamagedArchive, NoRandomAccess
from kvorum.backup.pieces import data_bytes
from kvorum.backup.restic import reading
from kvorum.backup.worker import archives, packing, pieced, serving
from kvorum.backup.worker.exported import ExportedBackup
from kvorum.backup.worker.jobs import (
    Archive,
    Content,
    CopyFile,
    Exported,
    Extract,
    Failed,
    Inspect,
    Job,
    Pack,
    PackFiles,
    Report,
    Save,
    Send,
    Serve,
)
from kvorum.core.errors import KvorumError
from kvorum.storage.blocks.nbd import NbdError
from kvorum.storage.kinds.pbs import catalog as pbs
from kvorum.storage.kinds.restic.repository import Snapshot


def main() -> int:
    """Carry out the job. The exit status is 0 unless the job failed."""
    job = msgspec.json.decode(sys.stdin.buffer.readline(), type=Job)
    threading.Thread(target=_end_with_parent, daemon=True).start()
    try:
        _send_report(_run_job(job))
    except NbdError as error:
        _send_report(Failed(cause=str(error), disk=True, path=error.path, code=error.code))
        return 1
    except DamagedArchive as error:
        _send_report(Failed(cause=str(error), is_damaged=True, piece=error.piece))
        return 1
    except KvorumError as error:
        _send_report(Failed(cause=str(error), lacks_random_access=isinstance(error, NoRandomAccess)))
        return 1
    return 0


def _run_job(job: Job) -> Report:
    # pyfuse3 and h2 are slow to load, so their users are imported late.
    match job:
        case Inspect(archive=archive):
            return _inspect(archive, job.measures)
        case Extract(archive=archive):
            if isinstance(archive, str):
                return archives.extract(job, archive, _send_report)
            with _opened(archive, in_bulk=True) as backup:
                return pieced.extract(job, backup, _send_report)
        case Serve(archive=archive):
            if isinstance(archive, str):
                return serving.serve(job, archive, _send_report)
            signal.signal(signal.SIGTERM, lambda *_: sys.exit())
            with _opened(archive) as backup:
                return pieced.serve(job, backup, _send_report)
        case PackFiles():
            from kvorum.backup.worker.tar_packing import pack

            return pack(job, _send_report)
        case CopyFile():
            from kvorum.backup.worker.copying import copy

            return copy(job, _send_report)
        case Pack():
            return packing.pack(job, _send_report)
        case Save():
            from kvorum.backup.restic.writing import save

            return save(job, _send_report)
        case Send():
            from kvorum.backup.pbs.writing import send

            return send(job, _send_report)


def _inspect(archive: Archive, measures: bool) -> Content:
    if isinstance(archive, str):
        return archives.inspect_backup(archive)
    if isinstance(archive, Snapshot):
        return reading.inspect_backup(archive)
    from kvorum.backup.pbs.reading import inspect_backup

    content = inspect_backup(archive)
    if not measures:
        return content
    with _opened(archive) as backup:
        data = {name: data_bytes(size, partial(backup.has_data, name)) for name, size in backup.sizes.items()}
    return msgspec.structs.replace(content, data_bytes=data)


def _opened(
    archive: Snapshot | pbs.Snapshot | Exported, *, in_bulk: bool = False
) -> AbstractContextManager[pieced.PiecedBackup]:
    if isinstance(archive, Exported):
        return nullcontext(ExportedBackup(archive))
    if isinstance(archive, Snapshot):
        return reading.opened(archive, _send_report, needs_mount=not in_bulk)
    from kvorum.backup.pbs.reading import opened

    return opened(archive)


def _send_report(report: Report) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(report) + b"\n")
    sys.stdout.buffer.flush()


def _end_with_parent() -> None:
    while os.read(0, 1):
        continue
    os.killpg(0, signal.SIGKILL)


if __name__ == "__main__":
    sys.exit(main())
