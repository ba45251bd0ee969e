"""Sets up Protect."""

from __future__ import annotations

from kvorum.api.declaration import Caller, Router
from kvorum.api.wiring import Base
from kvorum.storage import Storages
from kvorum.workflows.protect.compression import Compression
from kvorum.workflows.protect.steps import Steps


def set_up(base: Base) -> None:
    """Create the services that plan a guest's protection, and carry the plan out by API calls."""
    base.add(Compression, Compression(base.get(Storages)))
    base.add(Steps, Steps(base.get(Router), base.get(Caller)))
