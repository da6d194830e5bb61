apiVersion: v2
name: granary
description: A geo-distributed, S3-compatible object store
type: application
version: 0.8.0
appVersion: "0.8.0"
