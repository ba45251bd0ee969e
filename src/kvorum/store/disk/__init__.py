"""Keeps the store on disk. Each change goes to a journal first, and to an SQLite database later."""
