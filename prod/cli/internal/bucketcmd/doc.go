// Package bucketcmd implements the commands for buckets and their settings, webhooks and object lock.
//
// This package is not public API, and may change at any time.
package bucketcmd
