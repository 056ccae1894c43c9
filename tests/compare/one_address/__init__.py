"""Queues behind HAProxy, while Sentinels replace the master."""
