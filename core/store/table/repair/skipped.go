package repair

import (
	"fmt"
	"slices"

	"granary/core/layout"
)

// SkippedRowsError means that a sync was complete except for rows that are unreadable or unsupported on one of
// the two nodes, or that the peer has refused in a GC round because of a timestamp from the future.
type SkippedRowsError struct {
	// Prefixes are the hash prefixes of these rows, in ascending order. All other prefixes are in sync.
	Prefixes []layout.Prefix
	// Cause, if not nil, wraps replica.ErrFull. The rows then include some for which a node had no room.
	Cause error
}

// Unwrap returns Cause.
func (e *SkippedRowsError) Unwrap() error { return e.Cause }

// Error implements error.
func (e *SkippedRowsError) Error() string {
	if e.Cause != nil {
		return fmt.Sprintf("a replica has no room for the rows that it has missed under %d hash prefixes: %v",
			len(e.Prefixes), e.Cause)
	}
	return fmt.Sprintf("damaged, unsupported or future-dated rows were skipped under %d hash prefixes: see granary "+
		"status and the log on each replica", len(e.Prefixes))
}

// Add records hash prefixes that have skipped rows.
func (e *SkippedRowsError) Add(prefixes []layout.Prefix) {
	for _, p := range prefixes {
		if i, found := slices.BinarySearch(e.Prefixes, p); !found {
			e.Prefixes = slices.Insert(e.Prefixes, i, p)
		}
	}
}

// Contains reports whether rows of a hash prefix were skipped.
func (e *SkippedRowsError) Contains(p layout.Prefix) bool {
	_, found := slices.BinarySearch(e.Prefixes, p)
	return found
}

// OrNil returns e, or nil if no rows were skipped.
func (e *SkippedRowsError) OrNil() error {
	if len(e.Prefixes) == 0 {
		return nil
	}
	return e
}
