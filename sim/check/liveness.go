package check

import (
	"fmt"
	"slices"
	"strings"
)

// Violation kinds for background work that a healed cluster failed to finish.
const (
	// StillRetained means that a version cannot be deleted although its retention date has passed.
	StillRetained ViolationKind = "retention does not end"
	// NotExpired means that a version or an upload still exists although a lifecycle rule should have expired
	// it.
	NotExpired ViolationKind = "expired object stays"
	// WrongUsage means that a bucket's reported usage differs from a recount of its listings.
	WrongUsage ViolationKind = "usage differs from a recount"
	// NotInSync means that a node has not caught up with the layout, or has no lease.
	NotInSync ViolationKind = "node does not catch up"
	// StillPending means that a replica still has the acceptor of a conditional write.
	StillPending ViolationKind = "conditional write stays pending"
	// StillFlagged means that a replica's object row still disagrees with its version rows, or that the change of a
	// version has not been finished.
	StillFlagged ViolationKind = "row stays flagged for repair"
	// StaysFull means that the advice of the status does not free a cluster that has run out of space.
	StaysFull ViolationKind = "full cluster does not recover"
)

// BucketContents is the state of a bucket according to its listings.
type BucketContents struct {
	Bucket    string
	Versioned bool
	// Versions includes delete markers. A bucket without versioning has one entry for each object.
	Versions []ListedVersion
	// Uploads has the key of each multipart upload in progress.
	Uploads []string
}

// NewViolation returns a violation that concerns a key of the bucket, or the whole bucket if key is empty.
func (c *BucketContents) NewViolation(f ViolationKind, key, format string, args ...any) Violation {
	return Violation{
		Kind: f,
		Key:  key,
		Op:   -1,
		By:   -1,
		Text: fmt.Sprintf("bucket %s: ", c.Bucket) + fmt.Sprintf(format, args...),
	}
}

// LifecycleExpired checks a bucket whose lifecycle rules expire all keys under prefix. No version or upload may remain
// under the prefix, and every other key with an acknowledged write must still exist. Clients must not delete
// those other keys.
func LifecycleExpired(c *BucketContents, prefix string, h *VersionHistory) (all []Violation) {
	for _, v := range c.Versions {
		if strings.HasPrefix(v.Key, prefix) {
			all = append(all, c.NewViolation(NotExpired, v.Key, "still lists %+v", v))
		}
	}
	for _, key := range c.Uploads {
		if strings.HasPrefix(key, prefix) {
			all = append(all, c.NewViolation(NotExpired, key, "still lists an upload"))
		}
	}
	for i, op := range h.Ops {
		if op.Kind != Put || op.Outcome != OK || strings.HasPrefix(op.Key, prefix) {
			continue
		}
		current := func(v ListedVersion) bool { return v.Key == op.Key && v.Latest && !v.Marker }
		if !slices.ContainsFunc(c.Versions, current) {
			all = append(all, c.NewViolation(Lost, op.Key, "no rule matches the key of #%d, yet it is gone", i))
		}
	}
	return all
}

// UsageCounts holds the usage counters of a bucket.
type UsageCounts struct{ Objects, Versions, Bytes, Uploads int64 }

// UsageMatchesListings compares the usage that the store reports for a bucket with a recount of its listings.
// [Leaks] only
// compares each replica's counters with its own rows, which misses rows that contradict each other.
func UsageMatchesListings(c *BucketContents, reported UsageCounts) []Violation {
	want := UsageCounts{Uploads: int64(len(c.Uploads))}
	for _, v := range c.Versions {
		want.Bytes += v.Size
		if v.Latest && !v.Marker {
			want.Objects++
		}
		if c.Versioned {
			want.Versions++
		}
	}
	if reported != want {
		return []Violation{c.NewViolation(WrongUsage, "", "reports %+v, and lists %+v", reported, want)}
	}
	return nil
}
