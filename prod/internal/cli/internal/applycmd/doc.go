// Package applycmd implements the command that applies keys, buckets and settings from a manifest.
package applycmd
