"""Holds the features that lead through several others."""
