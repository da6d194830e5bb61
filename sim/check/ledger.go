package check

import (
	"fmt"
	"maps"
	"slices"
)

// Violations of a Ledger.
const (
	// LastCopyLost means that the source or its replica has destroyed content that no client has deleted and no rule
	// names. For the replica, the source did not have it either.
	LastCopyLost ViolationKind = "content destroyed without a deletion or a rule"
	// ReplicaCopyLost means that the replica has deleted its only copy of content that the source still has, such as
	// a file that was renamed.
	ReplicaCopyLost ViolationKind = "replica has no copy of content that it had"
)

// Ledger follows the contents of a bucket and of its replica. A content is a value that was written once, whatever
// names it has had since. The Ledger knows nothing of version IDs or change feeds: it is told what clients and rules
// may destroy, and what disappears. The zero value is ready for use.
type Ledger struct {
	Violations []Violation
	contents   map[string]*ledgerEntry
}

type ledgerEntry struct {
	atSource bool // at the last observation
	released bool // see Release
	excused  bool // see ExcuseReplica
}

func (l *Ledger) entry(content string) *ledgerEntry {
	if l.contents == nil {
		l.contents = map[string]*ledgerEntry{}
	}
	if l.contents[content] == nil {
		l.contents[content] = &ledgerEntry{}
	}
	return l.contents[content]
}

// Release records that a client is about to delete the last name of a content, or that a rule covers all its names.
func (l *Ledger) Release(content string) { l.entry(content).released = true }

// ExcuseReplica records that the source has a content under a name that the replica need not have. The replica may then
// delete its copies for as long as the source has one.
func (l *Ledger) ExcuseReplica(content string) { l.entry(content).excused = true }

// Protect undoes Release and ExcuseReplica. Both sides must have the content, and no deletion may be in progress.
func (l *Ledger) Protect(content string) { *l.entry(content) = ledgerEntry{atSource: true} }

// LoseSource records a fault after which the source may lack any content.
func (l *Ledger) LoseSource() {
	for _, content := range slices.Sorted(maps.Keys(l.contents)) {
		l.contents[content].atSource, l.contents[content].excused = false, true
	}
}

// ObserveSource checks the contents that the source has now against the previous observation.
func (l *Ledger) ObserveSource(contents []string) {
	for _, content := range contents {
		l.entry(content).atSource = true
	}
	for _, content := range slices.Sorted(maps.Keys(l.contents)) {
		e := l.contents[content]
		if !e.atSource || slices.Contains(contents, content) {
			continue
		}
		e.atSource = false
		if !e.released {
			l.report(LastCopyLost, "", "the source no longer has %q", content)
		}
	}
}

// RemoveFromReplica checks that the replica may destroy its last copy of a content, which has the given name.
// exchanged is set if keys may have exchanged their contents, so that an unversioned replica has to overwrite one.
func (l *Ledger) RemoveFromReplica(name, content string, exchanged bool) {
	switch e := l.entry(content); {
	case e.released:
	case !e.atSource:
		l.report(LastCopyLost, name, "the replica has destroyed %q, which the source does not have", content)
	case !exchanged && !e.excused:
		l.report(ReplicaCopyLost, name, "the replica has deleted %q before receiving it under another name", content)
	}
}

func (l *Ledger) report(kind ViolationKind, name, format string, args ...any) {
	l.Violations = append(l.Violations,
		Violation{Kind: kind, Key: name, Op: -1, By: -1, Text: fmt.Sprintf(format, args...)})
}
