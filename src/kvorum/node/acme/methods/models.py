"""The parameters that several of ACME's API methods share."""

from __future__ import annotations

from typing import Annotated

from pydantic import AfterValidator

from kvorum.api.declaration import SchemaPattern
from kvorum.node.acme_domains import NAME, checked_name

Name = Annotated[str, AfterValidator(checked_name), SchemaPattern(NAME)]
"""The name of an account or a plugin."""
