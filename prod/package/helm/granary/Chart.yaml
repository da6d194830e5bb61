apiVersion: v2
name: granary
description: A geo-distributed, S3-compatible object store
type: application
version: 0.7.0
appVersion: "0.7.0"
