package node

import "slices"

// bookkeepingPrefixes lists the records that a node rewrites merely because time passes.
var bookkeepingPrefixes = []string{
	// Clocks, leases and liveness.
	string(keyClockCeiling), string(keyCommits), "\x01cluster/compliance", "\x01cluster/dates", "\x01cluster/mark/",
	"\x01table/lease age",
	// The progress of periodic jobs. If a job finds work, it changes other records too.
	"\x01table/gc/", "\x02block/scrub", "\x02table/scrub", "\x02expiry/place", "\x02health/history",
	"\x02object/orphan scan",
}

// IsBookkeepingKey reports whether a record of the metadata store changes even on an idle node, so that its change
// is no reason for a new snapshot.
func IsBookkeepingKey(key []byte) bool {
	return slices.ContainsFunc(bookkeepingPrefixes, func(prefix string) bool {
		return len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix
	})
}
