package check

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// VersionOp is a client operation on a versioned bucket. Call and Return are event numbers within its
// VersionHistory.
type VersionOp struct {
	Kind OpKind // Put, Delete, Get of a version, Head of a key, List of all, Lock of a version
	Key  string
	// Version is the version ID that a Get or Delete requested, a write created or a Head found; it is empty
	// if there is no object. ByID distinguishes deleting a specific version from creating a delete marker.
	Version string
	ByID    bool
	// Value is the content that a Put wrote or a Get returned. It is 0 for a missing version or a delete
	// marker.
	Value    ValueID
	Marker   bool
	Listed   []ListedVersion
	Mismatch string // describes wrong bytes returned by a Get
	Note     string // for reports
	// Until is the expiry of the lock that the operation requests; 0 if it requests none.
	Until time.Duration
	// Locks lists the locks that a write requests or a Get returns, each either LegalHold or a retention
	// date.
	Locks []string
	// ReturnedAt is the return time by the true clock, unaffected by clock skew.
	ReturnedAt time.Duration

	Outcome      Outcome
	Call, Return int64
}

// LegalHold stands for a legal hold in VersionOp.Locks.
const LegalHold = "legal hold"

// ListedVersion is a version in a listing.
type ListedVersion struct {
	Key, Version   string
	Latest, Marker bool
	ETag           string // without quotes
	Size           int64
}

// VersionHistory is a list of operations in order of their calls. The zero value is empty and ready.
type VersionHistory struct {
	Ops    []VersionOp
	events int64
}

// Begin records the call of an operation and returns its index.
func (h *VersionHistory) Begin(op VersionOp) int {
	h.events++
	op.Call, op.Return = h.events, Never
	h.Ops = append(h.Ops, op)
	return len(h.Ops) - 1
}

// End records the return of an operation at a time. Its result is in Ops[i].
func (h *VersionHistory) End(i int, o Outcome, now time.Duration) {
	h.events++
	h.Ops[i].Return = h.events
	h.Ops[i].Outcome = o
	h.Ops[i].ReturnedAt = now
}

// NextEvent returns the logical timestamp that the next call or return will get, without allocating it.
func (h *VersionHistory) NextEvent() int64 { return h.events + 1 }

// versionLifetime bounds, in event numbers, the existence of an acknowledged version.
type versionLifetime struct {
	createdAt      int64 // the version's write was acknowledged
	deleteCalledAt int64 // first call of a deletion by ID that did not definitely fail
	deletedAt      int64 // such a deletion was acknowledged or observed by a reader
	value          ValueID
	marker         bool
}

// versionChecker collects the violations of a VersionHistory.
type versionChecker struct {
	lifetimes map[string]*versionLifetime // by key and version
	ops       []VersionOp
	// latest maps each key to its latest version in the most recent listing.
	latest     map[string]string
	violations []Violation
}

func versionMapKey(key, version string) string { return key + "\x00" + version }

func (c *versionChecker) addViolation(f ViolationKind, key, version, format string, args ...any) {
	c.violations = append(c.violations, Violation{
		Kind: f,
		Key:  key,
		Op:   -1,
		By:   -1,
		Text: fmt.Sprintf("version %q ", version) + fmt.Sprintf(format, args...),
	})
}

// VersionLifetimes checks that each acknowledged version is listed and readable by its ID until it is deleted by that
// ID. Once the deletion has been acknowledged or observed by any reader, no read may return the version, by
// ID or by key. A write, deletion or lock that definitely failed must never be visible. From event number
// since on, reads and listings must succeed, and each key's current state must be its latest version.
func VersionLifetimes(h *VersionHistory, since int64) []Violation {
	j := &versionChecker{lifetimes: map[string]*versionLifetime{}, ops: h.Ops}
	for i := range h.Ops {
		op := &h.Ops[i]
		if op.Outcome != OK || op.ByID || !op.Kind.isWrite() {
			continue
		}
		name := versionMapKey(op.Key, op.Version)
		if op.Version == "" || j.lifetimes[name] != nil {
			j.addViolation(WrongBytes, op.Key, op.Version, "was acknowledged as a new one by #%d", i)
		}
		j.lifetimes[name] = &versionLifetime{
			createdAt:      op.Return,
			deleteCalledAt: Never,
			deletedAt:      Never,
			value:          op.Value,
			marker:         op.Marker,
		}
	}
	for i := range h.Ops {
		op := &h.Ops[i]
		if l := j.lifetimes[versionMapKey(op.Key, op.Version)]; l != nil && op.ByID && op.Outcome != Failed {
			if l.deleteCalledAt = min(l.deleteCalledAt, op.Call); op.Outcome == OK {
				l.deletedAt = min(l.deletedAt, op.Return)
			}
		}
	}
	j.applyObservedDeletions()
	for i := range h.Ops {
		switch op := &h.Ops[i]; {
		case op.Kind.isWrite(), op.Kind == Lock:
		case op.Mismatch != "":
			j.addViolation(WrongBytes, op.Key, op.Version, "read by #%d: %s", i, op.Mismatch)
		case op.Outcome != OK && op.Call >= since:
			j.addViolation(Unreadable, op.Key, op.Version, "%v #%d: %s", op.Kind, i, op.Note)
		case op.Outcome == OK && op.Kind == List:
			if j.checkList(i, op); op.Call >= since {
				j.checkUnackedMarkers(i, op)
			}
		case op.Outcome == OK && op.Kind == Head:
			j.checkHead(i, op, op.Call >= since)
		case op.Outcome == OK:
			j.checkGet(i, op)
			j.checkFailedWrites(i, op)
		}
	}
	sortViolations(j.violations)
	return j.violations
}

// applyObservedDeletions ends each version's lifetime at the first read that observed its deletion.
func (c *versionChecker) applyObservedDeletions() {
	for name, l := range c.lifetimes { //det:ok each is changed by itself
		key, version, _ := strings.Cut(name, "\x00")
		for i := range c.ops {
			op := &c.ops[i]
			if op.Outcome == OK && l.createdAt < op.Call && l.deleteCalledAt < op.Return &&
				op.showsDeleted(key, version) {
				l.deletedAt = min(l.deletedAt, op.Return)
			}
		}
	}
}

// checkHead reports a read of a key's current version that returned a deleted version. If final is set, no
// write is in progress, and the version must also be the latest in the most recent listing.
func (c *versionChecker) checkHead(i int, op *VersionOp, final bool) {
	if l := c.lifetimes[versionMapKey(op.Key, op.Version)]; l != nil && l.deletedAt < op.Call {
		c.addViolation(Resurrected, op.Key, op.Version, "was deleted by its id, and is the present state in #%d", i)
	} else if latest := c.latest[op.Key]; final && latest != op.Version {
		c.addViolation(Stale, op.Key, op.Version, "is the present state in #%d, the latest is %q", i, latest)
	}
}

// checkFailedWrites reports content or locks, returned by a read of a version, that only a failed write can
// explain.
func (c *versionChecker) checkFailedWrites(i int, read *VersionOp) {
	var allowed []string
	for n := range c.ops {
		op := &c.ops[n]
		wrote := op.Kind == Put && op.Value == read.Value
		switch {
		case wrote && op.Outcome == Failed:
			c.addViolation(FailedWriteSeen, read.Key, read.Version, "in #%d was written by #%d, which failed", i, n)
			return
		case op.Outcome != Failed && (wrote || (op.Kind == Lock && op.Version == read.Version)):
			allowed = append(allowed, op.Locks...)
		}
	}
	for _, lock := range read.Locks {
		if !slices.Contains(allowed, lock) {
			c.addViolation(FailedWriteSeen, read.Key, read.Version, "has a lock in #%d that was never granted: %s",
				i, lock)
		}
	}
}

// checkUnackedMarkers checks that a listing has no more unacknowledged delete markers for a key than the key
// has deletions with an unknown outcome. Markers can only be counted, because they have no content that
// identifies their writer.
func (c *versionChecker) checkUnackedMarkers(i int, list *VersionOp) {
	unknown := map[string]int{}
	for n := range c.ops {
		if op := &c.ops[n]; op.Kind == Delete && !op.ByID && op.Outcome == Unknown {
			unknown[op.Key]++
		}
	}
	for _, v := range list.Listed {
		if !v.Marker || c.lifetimes[versionMapKey(v.Key, v.Version)] != nil {
			continue
		}
		if unknown[v.Key]--; unknown[v.Key] < 0 {
			c.addViolation(FailedWriteSeen, v.Key, v.Version,
				"is a marker in #%d that only a failed deletion explains", i)
		}
	}
}

// checkGet reports a read by version ID that missed an acknowledged version, found a deleted one, or returned
// the wrong content.
func (c *versionChecker) checkGet(i int, op *VersionOp) {
	l := c.lifetimes[versionMapKey(op.Key, op.Version)]
	there := op.Value != 0 || op.Marker
	switch {
	case l == nil:
	case !there && l.createdAt < op.Call && op.Return < l.deleteCalledAt:
		c.addViolation(Lost, op.Key, op.Version, "was acknowledged, and is not there in #%d", i)
	case there && l.deletedAt < op.Call:
		c.addViolation(Resurrected, op.Key, op.Version, "was deleted by its id, and is there in #%d", i)
	case there && (op.Value != l.value || op.Marker != l.marker):
		c.addViolation(WrongBytes, op.Key, op.Version, "is %v in #%d, not %v", op.Value, i, l.value)
	}
}

// checkList reports a listing of versions that omits an acknowledged version, includes a deleted one, repeats
// one, or does not start each key with exactly one latest version.
func (c *versionChecker) checkList(i int, op *VersionOp) {
	listed, latest := map[string]bool{}, map[string]int{}
	c.latest = map[string]string{}
	for _, v := range op.Listed {
		name := versionMapKey(v.Key, v.Version)
		if l := c.lifetimes[name]; l != nil && l.deletedAt < op.Call {
			c.addViolation(ListGhost, v.Key, v.Version, "was deleted by its id, and is listed in #%d", i)
		}
		if listed[name] {
			c.addViolation(ListMalformed, v.Key, v.Version, "is listed twice in #%d", i)
		}
		if listed[name] = true; v.Latest {
			// Between two pages, a deletion of the latest version makes the next one the latest.
			previous := c.lifetimes[versionMapKey(v.Key, c.latest[v.Key])]
			// An unacknowledged version may also be visible to the read quorum of one page, and not to the next.
			if previous == nil || previous.createdAt > op.Call || previous.deleteCalledAt < op.Return {
				latest[v.Key] = 0
			}
			latest[v.Key]++
			c.latest[v.Key] = v.Version
		}
		if latest[v.Key] != 1 {
			c.addViolation(ListMalformed, v.Key, v.Version, "is behind %d latest ones in #%d", latest[v.Key], i)
		}
	}
	for name, l := range c.lifetimes { //det:ok sorted afterwards
		if l.createdAt < op.Call && op.Return < l.deleteCalledAt && !listed[name] {
			key, version, _ := strings.Cut(name, "\x00")
			c.addViolation(ListMissing, key, version, "was acknowledged, and is not listed in #%d", i)
		}
	}
}
