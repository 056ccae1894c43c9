"""Checks deployments with default settings, whose servers and Sentinels share machines."""
