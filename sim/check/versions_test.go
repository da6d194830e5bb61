package check

import (
	"cmp"
	"strings"
	"testing"
)

// TestVersions has one illegal history for each violation that can follow the write of a version.
func TestVersions(t *testing.T) {
	put := VersionOp{Kind: Put, Key: "k", Version: "v", Value: 1}
	read := VersionOp{Kind: Get, Key: "k", Version: "v", Value: 1}
	gone := VersionOp{Kind: Get, Key: "k", Version: "v"}
	removed := VersionOp{Kind: Delete, Key: "k", Version: "v", ByID: true}
	v := ListedVersion{Key: "k", Version: "v", Latest: true}
	list := func(all ...ListedVersion) VersionOp { return VersionOp{Kind: List, Listed: all} }
	failed := func(op VersionOp) VersionOp { op.Outcome = Failed; return op }
	current := VersionOp{Kind: Head, Key: "k", Version: "v"}
	hold := VersionOp{Kind: Lock, Key: "k", Version: "v", Locks: []string{LegalHold}}
	held := VersionOp{Kind: Get, Key: "k", Version: "v", Value: 1, Locks: []string{LegalHold}}
	for _, c := range []struct {
		name  string
		then  []VersionOp
		fault ViolationKind // empty: all is well
		text  string
	}{
		{name: "read and listed", then: []VersionOp{read, list(v), {Kind: Head, Key: "k", Version: "v"}}},
		{name: "deleted", then: []VersionOp{removed, gone, list(), {Kind: Head, Key: "k"}}},
		{name: "written twice", then: []VersionOp{put}, fault: WrongBytes, text: "acknowledged as a new one"},
		{
			name:  "written without an id",
			then:  []VersionOp{{Kind: Put, Key: "k", Value: 2}},
			fault: WrongBytes,
			text:  "acknowledged as a new one",
		},
		{
			name:  "wrong bytes",
			then:  []VersionOp{{Kind: Get, Key: "k", Version: "v", Value: 1, Mismatch: "byte 7"}},
			fault: WrongBytes,
			text:  "byte 7",
		},
		{
			name:  "another value",
			then:  []VersionOp{{Kind: Get, Key: "k", Version: "v", Value: 2}},
			fault: WrongBytes,
			text:  "is v2",
		},
		{
			name:  "a marker",
			then:  []VersionOp{{Kind: Get, Key: "k", Version: "v", Marker: true}},
			fault: WrongBytes,
			text:  "not v1",
		},
		{
			name:  "unreadable",
			then:  []VersionOp{{Kind: Get, Key: "k", Version: "v", Outcome: Failed, Note: "503"}},
			fault: Unreadable,
			text:  "503",
		},
		{name: "lost", then: []VersionOp{gone}, fault: Lost, text: "is not there"},
		{name: "back again", then: []VersionOp{removed, read}, fault: Resurrected, text: "is there"},
		{
			name:  "an older present state",
			then:  []VersionOp{list(v), {Kind: Head, Key: "k", Version: "u"}},
			fault: Stale,
			text:  "the latest is",
		},
		{name: "a refused deletion", then: []VersionOp{failed(removed), gone}, fault: Lost, text: "is not there"},
		{
			name:  "the present state after its deletion",
			then:  []VersionOp{removed, current},
			fault: Resurrected,
			text:  "present state",
		},
		{
			name: "a refused write",
			then: []VersionOp{failed(VersionOp{Kind: Put, Key: "k", Value: 2}),
				{Kind: Get, Key: "k", Version: "w", Value: 2}},
			fault: FailedWriteSeen,
			text:  "which failed",
		},
		{
			name: "a refused marker",
			then: []VersionOp{failed(VersionOp{Kind: Delete, Key: "k", Marker: true}),
				list(v, ListedVersion{Key: "k", Version: "w", Marker: true})},
			fault: FailedWriteSeen,
			text:  "is a marker",
		},
		{name: "a lock", then: []VersionOp{hold, held}},
		{name: "a refused lock", then: []VersionOp{failed(hold), held}, fault: FailedWriteSeen, text: "never granted"},
		{name: "listed after its deletion", then: []VersionOp{removed, list(v)}, fault: ListGhost, text: "is listed"},
		{name: "not listed", then: []VersionOp{list()}, fault: ListMissing, text: "is not listed"},
		{
			name:  "listed twice",
			then:  []VersionOp{list(v, ListedVersion{Key: "k", Version: "v"})},
			fault: ListMalformed,
			text:  "twice",
		},
		{
			name:  "none is the latest",
			then:  []VersionOp{list(ListedVersion{Key: "k", Version: "v"})},
			fault: ListMalformed,
			text:  "behind 0 latest",
		},
	} {
		var h VersionHistory
		for _, op := range append([]VersionOp{put}, c.then...) {
			h.End(h.Begin(op), cmp.Or(op.Outcome, OK), 0)
		}
		got := VersionLifetimes(&h, 0)
		if (c.fault == "" && len(got) > 0) || (c.fault != "" && (len(got) != 1 || got[0].Kind != c.fault ||
			!strings.Contains(got[0].Text, c.text))) {
			t.Errorf("%s: %v, want %q: %s", c.name, got, c.fault, c.text)
		}
	}
}

// TestInterruptedDeletion: a deletion with an unknown outcome may take effect at any time, but for all
// readers at once.
func TestInterruptedDeletion(t *testing.T) {
	current := VersionOp{Kind: Head, Key: "k", Version: "v"}
	for _, seen := range []VersionOp{{Kind: Get, Key: "k", Version: "v"}, {Kind: List}} {
		var h VersionHistory
		h.End(h.Begin(VersionOp{Kind: Put, Key: "k", Version: "v", Value: 1}), OK, 0)
		h.End(h.Begin(VersionOp{Kind: Delete, Key: "k", Version: "v", ByID: true}), Unknown, 0)
		h.End(h.Begin(current), OK, 0)
		h.End(h.Begin(seen), OK, 0)
		if got := VersionLifetimes(&h, Never); len(got) > 0 {
			t.Errorf("%v: %v", seen.Kind, got)
		}
		h.End(h.Begin(current), OK, 0)
		if got := VersionLifetimes(&h, Never); len(got) != 1 || got[0].Kind != Resurrected {
			t.Errorf("%v, and then the key: %v, want %q", seen.Kind, got, Resurrected)
		}
	}
}

// A listing of several pages shows two latest versions of a key only if the first is being deleted meanwhile.
func TestLatestVersionChangesBetweenPages(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		var h VersionHistory
		h.End(h.Begin(VersionOp{Kind: Put, Key: "k", Version: "old", Value: 1}), OK, 0)
		h.End(h.Begin(VersionOp{Kind: Put, Key: "k", Version: "new", Value: 2}), OK, 0)
		listing := h.Begin(VersionOp{
			Kind: List,
			Listed: []ListedVersion{{Key: "k", Version: "new", Latest: true},
				{Key: "k", Version: "old", Latest: true}},
		})
		if deleted {
			h.End(h.Begin(VersionOp{Kind: Delete, Key: "k", Version: "new", ByID: true}), OK, 0)
		}
		h.End(listing, OK, 0)
		if got := VersionLifetimes(&h, Never); (len(got) == 0) != deleted {
			t.Errorf("deleted %v: %v", deleted, got)
		}
	}
}
