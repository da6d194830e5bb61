package node

import (
	"slices"

	"granary/core/lib/kv/keyspace"
)

// bookkeepingPrefixes lists the records that a node rewrites merely because time passes.
var bookkeepingPrefixes = []string{
	// Clocks, leases and liveness.
	keyspace.ClockCeiling, keyspace.CommitCount, keyspace.ComplianceClock, keyspace.Dates, keyspace.LastHeard,
	keyspace.LeaseAge,
	// The progress of periodic jobs. If a job finds work, it changes other records too.
	keyspace.GCState, keyspace.BlockScrub, keyspace.TableScrub, keyspace.LifecycleCursor, keyspace.UsageHistory,
	keyspace.OrphanScan, keyspace.NullVersionScan, keyspace.JobSchedule,
}

// IsBookkeepingKey reports whether a record of the metadata store changes even on an idle node, so that its change
// is no reason for a new snapshot.
func IsBookkeepingKey(key []byte) bool {
	return slices.ContainsFunc(bookkeepingPrefixes, func(prefix string) bool {
		return len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix
	})
}
