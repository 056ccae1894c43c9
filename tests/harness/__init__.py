"""Starts servers for all tests in Python: as processes, in namespaces or in containers."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
