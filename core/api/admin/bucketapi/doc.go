// Package bucketapi implements the admin operations on buckets: their grants and policies, their other settings,
// event notifications and replication.
//
// This package is not public API, and may change at any time.
package bucketapi
