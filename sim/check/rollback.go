package check

import (
	"fmt"
	"slices"
)

// Violation kinds of a cluster whose replicas are merged after a rollback.
const (
	// Undone means that a change was lost although a restored replica had it. That includes the return of deleted
	// data, of a revoked key, and of an earlier retention or legal hold.
	Undone ViolationKind = "surviving change undone"
	// MergedUnsafely means that a merge began without the operator's command or without snapshots, or that it did not
	// wait for a confirmation afterwards.
	MergedUnsafely ViolationKind = "merge without its safeguards"
)

// Timeline is the sequence of acknowledged states of one object, item, lock or access key before a rollback.
type Timeline struct {
	Name   string
	States []string // oldest first
	// Survived is the index of the newest state that at least one replica is certain to have had when its image was
	// taken. For a deletion, the replica may have purged the tombstone since.
	Survived int
}

// NothingUndone checks a state that was read after the rollback. It must be the one that survived, or a later one,
// which a replica may have had too.
func NothingUndone(t Timeline, read string) []Violation {
	if slices.Contains(t.States[t.Survived:], read) {
		return nil
	}
	kind := Undone
	if !slices.Contains(t.States, read) {
		kind = NeverWritten
	}
	return []Violation{{
		Kind: kind,
		Key:  t.Name,
		Op:   -1,
		By:   -1,
		Text: fmt.Sprintf("read %q, but a replica had state %d of %q", read, t.Survived, t.States),
	}}
}
