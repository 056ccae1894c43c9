"""Runs transactions on one default cluster through a long series of single failures."""
