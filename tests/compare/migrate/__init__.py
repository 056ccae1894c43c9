"""Atomic slot migration under faults, among Balas and Valkey nodes."""
