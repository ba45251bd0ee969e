"""Tests that error messages can fall back to a default text when an exception has no text."""

from __future__ import annotations

import ast
from pathlib import Path

SOURCE = Path(__file__).parents[3] / "src"


def test_no_caught_exception_is_tested_for_truth():
    """``error or "no answer"`` never gives the text, because every exception is true."""
    offenders = [
        f"{file.name}:{choice.lineno}"
        for file in SOURCE.rglob("*.py")
        if " or " in (text := file.read_text()) and "except " in text
        for handler in ast.walk(ast.parse(text))
        if isinstance(handler, ast.ExceptHandler) and handler.name
        for choice in ast.walk(handler)
        if isinstance(choice, ast.BoolOp) and getattr(choice.values[0], "id", None) == handler.name
    ]
    assert offenders == []
