"""Runs ``compileall``, but leaves the docstrings out of the bytecode of the packages that the daemons load.

Python's own option for that, ``-OO``, would also remove the assertions.
"""

import ast
import compileall
import re
import sys
from importlib.machinery import SourceFileLoader
from types import CodeType

LEAN = re.compile(r"/site-packages/(aiohttp|attr|dbus_fast|kvorum(?!/cli/)|psutil|pydantic|qemu|typing_)")
"""The commands take their help texts from docstrings, and so may other libraries."""


def code_of(source: bytes, path: str) -> CodeType:
    """Compiles a module."""
    tree = ast.parse(source, path)
    for node in ast.walk(tree) if LEAN.search(path) and b"=__doc__" not in source else ():
        has_body = isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef)
        if has_body and ast.get_docstring(node, clean=False):
            node.body[0].value.value = "-"  # a dataclass without a docstring would compute one
    return compile(tree, path, "exec", dont_inherit=True)


if __name__ == "__main__":
    SourceFileLoader.source_to_code = lambda self, data, path, **options: code_of(data, path)
    sys.exit(not compileall.main())
