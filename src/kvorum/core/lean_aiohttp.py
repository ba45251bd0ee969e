"""Imports aiohttp without the system's bundle of CAs. A daemon imports this module first.

aiohttp would read that bundle twice, for default TLS contexts that Kvorum never uses (see ``outgoing_tls``).
"""

import os

_before = os.environ.get("SSL_CERT_FILE")
os.environ["SSL_CERT_FILE"] = os.devnull
try:
    import aiohttp  # noqa: F401
finally:
    del os.environ["SSL_CERT_FILE"]
    if _before is not None:
        os.environ["SSL_CERT_FILE"] = _before
