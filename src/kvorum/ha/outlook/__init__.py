"""Predicts what a node's failure would do, and finds the gaps in HA's protection."""
