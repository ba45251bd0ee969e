"""Makes sure that every request of the kernel gets an answer: EIO if a handler fails unexpectedly.

pyfuse3 answers only if a handler returns or raises ``FUSEError``. After any other exception, the program that
sent the request would wait until the file system is unmounted.
"""

from __future__ import annotations

import errno
import functools
import inspect
import logging
from collections.abc import Awaitable, Callable
from typing import Any

import pyfuse3

log = logging.getLogger(__name__)


def eio_on_exception[Handlers: type[pyfuse3.Operations]](handlers: Handlers) -> Handlers:
    """Class decorator that turns unexpected exceptions of all request handlers into EIO."""
    for name, original in vars(pyfuse3.Operations).items():
        handler = getattr(handlers, name)
        if inspect.iscoroutinefunction(original) and handler is not original:
            setattr(handlers, name, _wrap_handler(handler))
    return handlers


def _wrap_handler(handler: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    @functools.wraps(handler)
    async def answer(*arguments: Any, **keywords: Any) -> Any:
        try:
            return await handler(*arguments, **keywords)
        except pyfuse3.FUSEError:
            raise
        except Exception:
            log.exception("the operation '%s' on /etc/pve failed unexpectedly", handler.__name__)
            raise pyfuse3.FUSEError(errno.EIO) from None

    return answer
