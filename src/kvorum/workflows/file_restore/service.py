"""Sets up the restore of single files."""

from __future__ import annotations

from kvorum.api.wiring import Base
from kvorum.guests.container.volumes.views import Views
from kvorum.guests.model.gate import Participants, Turn
from kvorum.workflows.file_restore.readers import Readers
from kvorum.workflows.file_restore.sessions import Sessions


def set_up(base: Base) -> None:
    """Create the sessions in which users browse a backup, a snapshot or a copy."""
    run, state = base.paths.run, base.paths.state
    readers = Readers(run / "files", state / "scratch" / "files", state / "guestfs", base.get(Views))
    readers.remove_leftovers()
    sessions = base.add(Sessions, Sessions(readers))
    base.get(Participants).add(Turn.JOBS, sessions)
    base.run("single files", sessions.running())
