"""Writes the package's copyright file, with an entry for each bundled library."""

from __future__ import annotations

import re
from importlib.metadata import PathDistribution
from pathlib import Path

from kvorum.devtools.lab.guest.packages import FetchFailed

_LICENSE_FILE = re.compile(r"licen[cs]e|copying|notice|authors", re.IGNORECASE)
PAGE_NOTICES = "kvorum/server/page/licenses.txt"


def copyright_file(own: str, content: Path, modules: Path) -> str:
    """Returns Kvorum's own entry, followed by those of others. Raises ``FetchFailed`` if a notice is missing.

    ``modules`` is the folder of the Python libraries, below the package's root ``content``.
    """
    if not (content / modules / PAGE_NOTICES).is_file():
        raise FetchFailed("the built page has no licence notices; run: make page")
    entries = [
        own.strip(),
        f"The libraries, fonts and icons of the web page\nTexts: /{modules}/{PAGE_NOTICES}",
    ]
    for info in sorted((content / modules).glob("*.dist-info")):
        if not info.name.startswith("kvorum-"):
            entries.append(_entry(info, content))
    return "\n\n".join(entries) + "\n"


def _entry(info: Path, content: Path) -> str:
    library = PathDistribution(info)
    texts = sorted(path for path in info.rglob("*") if path.is_file() and _LICENSE_FILE.search(path.name))
    if not texts:
        raise FetchFailed(f"the wheel of {library.name} has no licence text, so the package can't bundle it")
    lines = [f"{library.name} {library.version}", f"Licence: {_license(library)}"]
    lines += [f"Text: /{path.relative_to(content)}" for path in texts]
    return "\n".join(lines)


def _license(library: PathDistribution) -> str:
    """Returns the name of a library's licence. Wheels declare it in one of three fields."""
    fields = library.metadata
    classifiers = [each for each in fields.get_all("Classifier", []) if each.startswith("License ::")]
    names = fields.get_all("License-Expression", []) or [each.rpartition(":: ")[2] for each in classifiers]
    names = names or [each for each in fields.get_all("License", []) if "\n" not in each]
    return "; ".join(names) or "see its text"
