// Package backupapi implements the admin operations that back up and restore the configuration of a cluster, and
// that record its backups.
//
// This package is not public API, and may change at any time.
package backupapi
