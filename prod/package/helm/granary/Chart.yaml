apiVersion: v2
name: granary
description: A geo-distributed, S3-compatible object store
type: application
# The release workflow replaces both versions with the release's tag.
version: 0.0.0
appVersion: latest
