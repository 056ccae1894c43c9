"""Starts a Redis-compatible server, cluster, group or Sentinel deployment for tests, on free ports."""

from ._control import BalasError, binary_path
from ._deployments import Cluster, Deployment, Group, Node, SentinelGroup, Server

__all__ = ["BalasError", "Cluster", "Deployment", "Group", "Node", "SentinelGroup", "Server", "binary_path"]
