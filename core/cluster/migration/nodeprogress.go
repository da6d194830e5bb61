package migration

import (
	"bytes"
	"cmp"
	"reflect"
)

// NodeProgress records one node's progress in layout migrations, by version number. Only the node itself
// updates it, except for Lost.
type NodeProgress struct {
	// Generation counts the stores that the node has had. Store is the ID of the current one.
	Generation uint64 `cbor:"1,keyasint,omitempty"`
	Store      []byte `cbor:"2,keyasint,omitempty"`
	// Synced is the newest version with which the store is in sync, meaning that it holds all acknowledged
	// data that the version assigns to the node.
	Synced uint64 `cbor:"3,keyasint,omitempty"`
	// Since is the oldest version such that the store is in sync with every version from Since to Synced. The
	// store may lack data of earlier versions.
	Since uint64 `cbor:"7,keyasint,omitempty"`
	// SyncedSteps records the steps of the migration to a newer version for which the store already holds all
	// data.
	SyncedSteps StepsDone `cbor:"8,keyasint,omitzero"`
	// RegistersTransferred is the newest version to whose voters the node has transferred its Paxos
	// registers. Every register that it accepted as a voter of the previous version is decided among those
	// voters.
	RegistersTransferred uint64 `cbor:"4,keyasint,omitempty"`
	// ReadFenced is the node's read fence: it rejects requests anchored in an older version.
	ReadFenced uint64 `cbor:"5,keyasint,omitempty"`
	// ReadFencing records the steps of the migration to a newer version for which the node already rejects
	// requests anchored in an older one.
	ReadFencing StepsDone `cbor:"9,keyasint,omitzero"`
	// LostUpTo is an upper bound on the versions in whose replica sets an earlier store of the node can have
	// acknowledged a write. It is 0 for a node's first store, and until WithLossBound has recorded it.
	LostUpTo uint64 `cbor:"11,keyasint,omitempty"`
	// Lost is true if an operator has marked the node as lost. Quorums do not wait for a lost node.
	Lost bool `cbor:"6,keyasint,omitempty"`
	// Proof is the node's signature over the result of SignedFields.
	Proof []byte `cbor:"10,keyasint,omitempty"`
}

// SignedFields returns the fields that the node asserts about itself: all except Lost and Proof.
func (p NodeProgress) SignedFields() NodeProgress {
	p.Lost, p.Proof = false, nil
	return p
}

// StepsDone records that a node has completed the migration to Version up to and including Step.
type StepsDone struct {
	Version uint64 `cbor:"1,keyasint"`
	Step    int    `cbor:"2,keyasint"`
}

func (s StepsDone) compare(o StepsDone) int {
	return cmp.Or(cmp.Compare(s.Version, o.Version), cmp.Compare(s.Step, o.Step))
}

// coversStep reports whether s includes the given step of the migration to version.
func (s StepsDone) coversStep(version uint64, step int) bool {
	return s.Version == version && 0 < step && step <= s.Step
}

// Join returns the least upper bound of p and o. The result keeps a proof only if the node signed exactly
// those claims.
//
// The progress of a newer store replaces that of an older one as a whole. In particular, the older store's read
// fence stops counting, because the newer store may never have heard of it.
func (p NodeProgress) Join(o NodeProgress) NodeProgress {
	j := p
	switch order := cmp.Or(cmp.Compare(p.Generation, o.Generation), bytes.Compare(p.Store, o.Store)); {
	case order < 0:
		j = o
	case order == 0:
		if cmp.Or(cmp.Compare(p.Synced, o.Synced), cmp.Compare(p.Since, o.Since),
			p.SyncedSteps.compare(o.SyncedSteps)) < 0 {
			j.Synced = o.Synced
			j.Since = o.Since
			j.SyncedSteps = o.SyncedSteps
		}
		if o.ReadFencing.compare(p.ReadFencing) > 0 {
			j.ReadFencing = o.ReadFencing
		}
		j.RegistersTransferred = max(p.RegistersTransferred, o.RegistersTransferred)
		j.ReadFenced = max(p.ReadFenced, o.ReadFenced)
		j.LostUpTo = max(p.LostUpTo, o.LostUpTo)
	}

	j.Lost, j.Proof = p.Lost || o.Lost, nil
	for _, part := range []NodeProgress{p, o} {
		if bytes.Compare(part.Proof, j.Proof) > 0 && reflect.DeepEqual(part.SignedFields(), j.SignedFields()) {
			j.Proof = part.Proof
		}
	}
	return j
}

// WithSynced returns the progress delta for a store that has become in sync with version.
func (p NodeProgress) WithSynced(version uint64) NodeProgress {
	since := p.Since
	if p.Synced+1 < version {
		since = version
	}
	return NodeProgress{Generation: p.Generation, Store: p.Store, Synced: version, Since: since}
}

// WithLossBound returns p with LostUpTo recorded, if the store has replaced another and has been in sync since. newest
// is the newest version that the store knows. A recorded bound never changes.
//
// Before its first report, a replacement store learns every version that was chosen in the lifetime of the lost one.
// The version with which it is in sync is no bound, because the successor may already have been receiving writes.
func (p NodeProgress) WithLossBound(newest uint64) NodeProgress {
	if p.Generation > 1 && p.Synced > 0 && p.LostUpTo == 0 {
		p.LostUpTo = newest
	}
	return p
}

// holdsData reports whether the store holds all acknowledged data of a version for the partitions in a
// migration step.
func (p NodeProgress) holdsData(version uint64, step int) bool {
	holdsAllSteps := p.Since <= version && version <= p.Synced
	return holdsAllSteps || p.SyncedSteps.coversStep(version, step)
}

// isSynced reports whether the store is in sync with version, or a later one, for the partitions in a
// migration step.
func (p NodeProgress) isSynced(version uint64, step int) bool {
	return p.Synced >= version || p.SyncedSteps.coversStep(version, step)
}

// IsReplacement reports whether the store replaces a lost one, and is not yet in sync with any version.
func (p NodeProgress) IsReplacement() bool { return p.Generation > 1 && p.Synced == 0 }

// isReadFenced reports whether the node rejects requests served by replica sets older than version, for the
// partitions in a migration step.
func (p NodeProgress) isReadFenced(version uint64, step int) bool {
	return p.ReadFenced >= version || p.ReadFencing.coversStep(version, step)
}

// WithStore returns the progress delta that starts a new generation with the store id. It returns the zero
// value if that store is already current. The new store is in sync with nothing, but takes over the read fence and
// the transfer of registers, as far as p knows of them. RoutingState.ProgressWithStore limits that fence.
func (p NodeProgress) WithStore(id []byte) NodeProgress {
	if p.Generation > 0 && bytes.Equal(p.Store, id) {
		return NodeProgress{}
	}
	return NodeProgress{
		Generation:           p.Generation + 1,
		Store:                id,
		RegistersTransferred: p.RegistersTransferred,
		ReadFenced:           p.ReadFenced,
		ReadFencing:          p.ReadFencing,
	}
}
