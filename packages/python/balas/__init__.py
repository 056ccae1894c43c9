"""Starts a Redis-compatible server, cluster or Sentinel group for tests, on free ports."""

from ._control import BalasError, binary_path
from ._deployments import Cluster, Deployment, Node, SentinelGroup, Server

__all__ = ["BalasError", "Cluster", "Deployment", "Node", "SentinelGroup", "Server", "binary_path"]
