apiVersion: v2
name: etcd-first
description: A replicated key-value store that keeps every change in a log, and serves etcd v3
type: application
# Both are the version of the program.
version: 0.10.0
appVersion: 0.10.0
