package migration

import (
	"bytes"
	"cmp"
	"reflect"
)

// NodeProgress is what one node has done in migrations, by version number. Only the node itself adds to it,
// except for Lost.
type NodeProgress struct {
	// Generation counts the stores that the node has had. Store is the id of the present one.
	Generation uint64 `cbor:"1,keyasint,omitempty"`
	Store      []byte `cbor:"2,keyasint,omitempty"`
	// Synced is the last version that the store is in sync with: it holds all acknowledged data that the
	// version gives the node.
	Synced uint64 `cbor:"3,keyasint,omitempty"`
	// Since is the first version of a range up to Synced: the store is in sync with all versions from Since
	// to Synced. It may lack data of earlier ones.
	Since uint64 `cbor:"7,keyasint,omitempty"`
	// Partly has the migration steps to a newer version of which the store holds all data.
	Partly StepsDone `cbor:"8,keyasint,omitzero"`
	// RegistersTransferred is the newest version to whose voters the node has transferred its registers:
	// every register that it had accepted, as a voter of the version before, is decided among them.
	RegistersTransferred uint64 `cbor:"4,keyasint,omitempty"`
	// ReadFenced is the read fence: the node refuses requests that are anchored in an older version.
	ReadFenced uint64 `cbor:"5,keyasint,omitempty"`
	// ReadFencing has the migration steps to a newer version for which the node already refuses requests that
	// are anchored in an older one.
	ReadFencing StepsDone `cbor:"9,keyasint,omitzero"`
	// Lost says that an operator marked the node as lost: quorums do not wait for it.
	Lost bool `cbor:"6,keyasint,omitempty"`
	// Proof is the node's signature of Claims.
	Proof []byte `cbor:"10,keyasint,omitempty"`
}

// Claims returns what the node says of itself: all but Lost and Proof.
func (s NodeProgress) Claims() NodeProgress {
	s.Lost, s.Proof = false, nil
	return s
}

// StepsDone is the part of a migration to a version that a node has finished: all steps up to Step.
type StepsDone struct {
	Version uint64 `cbor:"1,keyasint"`
	Step    int    `cbor:"2,keyasint"`
}

func (s StepsDone) compare(o StepsDone) int {
	return cmp.Or(cmp.Compare(s.Version, o.Version), cmp.Compare(s.Step, o.Step))
}

// covers reports whether a step of the migration to a version is among them.
func (s StepsDone) covers(version uint64, step int) bool {
	return s.Version == version && 0 < step && step <= s.Step
}

// Join returns the least upper bound. It has a proof if the node itself has said all of it. A new store
// starts without what the old one had synced. The read fence stays, since a replacement store keeps it before
// it serves anything.
func (s NodeProgress) Join(o NodeProgress) NodeProgress {
	j := s
	if cmp.Or(cmp.Compare(s.Generation, o.Generation), bytes.Compare(s.Store, o.Store),
		cmp.Compare(s.Synced, o.Synced), cmp.Compare(s.Since, o.Since), s.Partly.compare(o.Partly)) < 0 {
		j.Generation, j.Store, j.Synced, j.Since, j.Partly = o.Generation, o.Store, o.Synced, o.Since,
			o.Partly
	}
	if o.ReadFencing.compare(s.ReadFencing) > 0 {
		j.ReadFencing = o.ReadFencing
	}
	j.RegistersTransferred, j.ReadFenced = max(s.RegistersTransferred, o.RegistersTransferred),
		max(s.ReadFenced, o.ReadFenced)
	j.Lost, j.Proof = s.Lost || o.Lost, nil
	for _, part := range []NodeProgress{s, o} {
		if bytes.Compare(part.Proof, j.Proof) > 0 && reflect.DeepEqual(part.Claims(), j.Claims()) {
			j.Proof = part.Proof
		}
	}
	return j
}

// WithSynced returns the progress of a node whose store has become in sync with a version.
func (s NodeProgress) WithSynced(version uint64) NodeProgress {
	since := s.Since
	if s.Synced+1 < version {
		since = version
	}
	return NodeProgress{Generation: s.Generation, Store: s.Store, Synced: version, Since: since}
}

// holds reports whether the store holds all acknowledged data of a version's set, for partitions of a step.
func (s NodeProgress) holds(version uint64, step int) bool {
	return s.Since <= version && version <= s.Synced || s.Partly.covers(version, step)
}

// synced reports whether the store is in sync with a version or a later one, for partitions of a step.
func (s NodeProgress) synced(version uint64, step int) bool {
	return s.Synced >= version || s.Partly.covers(version, step)
}

// readFenced reports whether the node refuses requests that are anchored before a version, for partitions
// of a step.
func (s NodeProgress) readFenced(version uint64, step int) bool {
	return s.ReadFenced >= version || s.ReadFencing.covers(version, step)
}

// WithStore returns the progress of a node after it has got another store: a new generation. It is zero if
// the node has this store already.
func (s NodeProgress) WithStore(id []byte) NodeProgress {
	if s.Generation > 0 && bytes.Equal(s.Store, id) {
		return NodeProgress{}
	}
	return NodeProgress{Generation: s.Generation + 1, Store: id}
}
