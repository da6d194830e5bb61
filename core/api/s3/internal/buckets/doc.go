// Package buckets implements the S3 operations that create, list and delete buckets, and those of their configuration.
package buckets
