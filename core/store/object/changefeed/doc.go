// Package changefeed lets event notifications and bucket replication read and acknowledge the changes to a bucket's
// objects. Replicas append to the feeds as they merge writes (package model), so this package is not on the path of
// a write. See DESIGN.md.
//
// This package is not public API, and may change at any time.
package changefeed
