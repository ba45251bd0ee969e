"""Evaluates user.cfg: which user has which privilege on which path. Does no I/O."""
