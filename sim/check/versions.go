package check

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// VersionOp is an operation of a client that knows the versions of objects. Call and Return are event numbers
// of its own history.
type VersionOp struct {
	Kind Kind // Put, Delete, Get of a version, Head of a key, List of all, Lock of a version
	Key  string
	// Version is the one that a Get or a Delete names, that a write made, or that a Head found; empty: there
	// is no object. ByID tells the two deletions apart.
	Version string
	ByID    bool
	// Value is what a Put wrote, or a Get returned; 0: there is no such version, or it is a delete marker.
	Value  ValueID
	Marker bool
	Listed []ListedVersion
	Fault  string // what is wrong with the bytes of a Get
	Note   string // for reports
	// Until is when the lock ends that the operation asks for; 0: it asks for none.
	Until time.Duration
	// Locks are those that a write asks for, or that a Get shows: LegalHold, or the date of a retention.
	Locks []string
	// ReturnedAt is the true time.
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
	op.Call, op.Return = h.events, Forever
	h.Ops = append(h.Ops, op)
	return len(h.Ops) - 1
}

// End records the return of an operation at a time. Its result is in Ops[i].
func (h *VersionHistory) End(i int, o Outcome, now time.Duration) {
	h.events++
	h.Ops[i].Return, h.Ops[i].Outcome, h.Ops[i].ReturnedAt = h.events, o, now
}

// Now returns the number of the next event.
func (h *VersionHistory) Now() int64 { return h.events + 1 }

// life is what is certain about a version that was acknowledged.
type life struct {
	from   int64 // it is there from here on
	to     int64 // the first deletion by its id was called, of those that were not refused
	gone   int64 // such a deletion was acknowledged, or a reader saw it
	value  ValueID
	marker bool
}

// versionsJudge collects violations.
type versionsJudge struct {
	lives map[string]*life // by key and version
	ops   []VersionOp
	// latest has the latest versions of the last listing.
	latest map[string]string
	all    []Violation
}

func versionName(key, version string) string { return key + "\x00" + version }

func (j *versionsJudge) found(f Fault, key, version, format string, args ...any) {
	j.all = append(j.all, Violation{Fault: f, Key: key, Op: -1, By: -1,
		Text: fmt.Sprintf("version %q ", version) + fmt.Sprintf(format, args...)})
}

// Versions demands that each acknowledged version can be read by its id, and is listed, until it is deleted
// by its id. Once that is acknowledged or any reader has seen it, no read returns the version, by its id or
// by its key. A write, deletion or lock that failed for certain is never visible. Reads and listings from
// event number since on must succeed, and the present state of each key is then the latest version.
func Versions(h *VersionHistory, since int64) []Violation {
	j := &versionsJudge{lives: map[string]*life{}, ops: h.Ops}
	for i := range h.Ops {
		op := &h.Ops[i]
		if op.Outcome != OK || op.ByID || !op.Kind.writes() {
			continue
		}
		name := versionName(op.Key, op.Version)
		if op.Version == "" || j.lives[name] != nil {
			j.found(WrongBytes, op.Key, op.Version, "was acknowledged as a new one by #%d", i)
		}
		j.lives[name] = &life{from: op.Return, to: Forever, gone: Forever, value: op.Value, marker: op.Marker}
	}
	for i := range h.Ops {
		op := &h.Ops[i]
		if l := j.lives[versionName(op.Key, op.Version)]; l != nil && op.ByID && op.Outcome != Failed {
			if l.to = min(l.to, op.Call); op.Outcome == OK {
				l.gone = min(l.gone, op.Return)
			}
		}
	}
	j.noteSeenDeletions()
	for i := range h.Ops {
		switch op := &h.Ops[i]; {
		case op.Kind.writes(), op.Kind == Lock:
		case op.Fault != "":
			j.found(WrongBytes, op.Key, op.Version, "read by #%d: %s", i, op.Fault)
		case op.Outcome != OK && op.Call >= since:
			j.found(Unreadable, op.Key, op.Version, "%v #%d: %s", op.Kind, i, op.Note)
		case op.Outcome == OK && op.Kind == List:
			if j.list(i, op); op.Call >= since {
				j.countUnacknowledged(i, op)
			}
		case op.Outcome == OK && op.Kind == Head:
			j.head(i, op, op.Call >= since)
		case op.Outcome == OK:
			j.get(i, op)
			j.findRefused(i, op)
		}
	}
	sortViolations(j.all)
	return j.all
}

// noteSeenDeletions ends the life of each version when a reader has seen its deletion.
func (j *versionsJudge) noteSeenDeletions() {
	for name, l := range j.lives { //det:ok each is changed by itself
		key, version, _ := strings.Cut(name, "\x00")
		for i := range j.ops {
			op := &j.ops[i]
			if op.Outcome == OK && l.from < op.Call && l.to < op.Return && op.gone(key, version) {
				l.gone = min(l.gone, op.Return)
			}
		}
	}
}

// head judges the read of a key. final says that no write is in progress.
func (j *versionsJudge) head(i int, op *VersionOp, final bool) {
	if l := j.lives[versionName(op.Key, op.Version)]; l != nil && l.gone < op.Call {
		j.found(Resurrected, op.Key, op.Version, "was deleted by its id, and is the present state in #%d", i)
	} else if latest := j.latest[op.Key]; final && latest != op.Version {
		j.found(Stale, op.Key, op.Version, "is the present state in #%d, the latest is %q", i, latest)
	}
}

// findRefused reports content and locks in the read of a version that only refused writes can explain.
func (j *versionsJudge) findRefused(i int, read *VersionOp) {
	var allowed []string
	for n := range j.ops {
		op := &j.ops[n]
		wrote := op.Kind == Put && op.Value == read.Value
		switch {
		case wrote && op.Outcome == Failed:
			j.found(TakenBack, read.Key, read.Version, "in #%d was written by #%d, which failed", i, n)
			return
		case op.Outcome != Failed && (wrote || op.Kind == Lock && op.Version == read.Version):
			allowed = append(allowed, op.Locks...)
		}
	}
	for _, lock := range read.Locks {
		if !slices.Contains(allowed, lock) {
			j.found(TakenBack, read.Key, read.Version, "has a lock in #%d that was never granted: %s",
				i, lock)
		}
	}
}

// countUnacknowledged demands that a listing has no more unacknowledged delete markers of a key than there
// are deletions of it with an unknown outcome. Unlike other versions, a marker does not show who wrote it.
func (j *versionsJudge) countUnacknowledged(i int, list *VersionOp) {
	unknown := map[string]int{}
	for n := range j.ops {
		if op := &j.ops[n]; op.Kind == Delete && !op.ByID && op.Outcome == Unknown {
			unknown[op.Key]++
		}
	}
	for _, v := range list.Listed {
		if !v.Marker || j.lives[versionName(v.Key, v.Version)] != nil {
			continue
		}
		if unknown[v.Key]--; unknown[v.Key] < 0 {
			j.found(TakenBack, v.Key, v.Version, "is a marker in #%d that only a failed deletion explains", i)
		}
	}
}

// get judges the read of a version.
func (j *versionsJudge) get(i int, op *VersionOp) {
	l := j.lives[versionName(op.Key, op.Version)]
	there := op.Value != 0 || op.Marker
	switch {
	case l == nil:
	case !there && l.from < op.Call && op.Return < l.to:
		j.found(Lost, op.Key, op.Version, "was acknowledged, and is not there in #%d", i)
	case there && l.gone < op.Call:
		j.found(Resurrected, op.Key, op.Version, "was deleted by its id, and is there in #%d", i)
	case there && (op.Value != l.value || op.Marker != l.marker):
		j.found(WrongBytes, op.Key, op.Version, "is %v in #%d, not %v", op.Value, i, l.value)
	}
}

// list judges a listing of all versions.
func (j *versionsJudge) list(i int, op *VersionOp) {
	listed, latest := map[string]bool{}, map[string]int{}
	j.latest = map[string]string{}
	for _, v := range op.Listed {
		name := versionName(v.Key, v.Version)
		if l := j.lives[name]; l != nil && l.gone < op.Call {
			j.found(ListGhost, v.Key, v.Version, "was deleted by its id, and is listed in #%d", i)
		}
		if listed[name] {
			j.found(ListShape, v.Key, v.Version, "is listed twice in #%d", i)
		}
		if listed[name] = true; v.Latest {
			latest[v.Key]++
			j.latest[v.Key] = v.Version
		}
		if latest[v.Key] != 1 {
			j.found(ListShape, v.Key, v.Version, "is behind %d latest ones in #%d", latest[v.Key], i)
		}
	}
	for name, l := range j.lives { //det:ok sorted afterwards
		if l.from < op.Call && op.Return < l.to && !listed[name] {
			key, version, _ := strings.Cut(name, "\x00")
			j.found(ListMissing, key, version, "was acknowledged, and is not listed in #%d", i)
		}
	}
}
