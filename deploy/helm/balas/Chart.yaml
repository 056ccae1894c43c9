apiVersion: v2
name: balas
description: A Redis-compatible cluster or failover group of Balas nodes
type: application
version: 0.7.0
appVersion: "0.7.0"
kubeVersion: ">=1.25.0-0"
keywords: [redis, valkey, cluster, sentinel, cache, database]
