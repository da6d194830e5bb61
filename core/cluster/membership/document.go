package membership

import (
	"bytes"
	"errors"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

var kindDocument = codec.Register(0x01, 2, "cluster document")

// Limits of a Member.
const (
	// AddrMax is the longest address, in bytes.
	AddrMax = 256
	// NameMax is the longest name, in bytes.
	NameMax = 128
)

// Member is what a node tells of itself.
type Member struct {
	Addr string `cbor:"1,keyasint"` // where peers reach it
	Name string `cbor:"2,keyasint"` // for people
	// Encrypted says that its disks show nothing of the data without a key.
	Encrypted bool `cbor:"3,keyasint,omitempty"`
}

// Validate reports every fault of m.
//
// Errors: ErrBadMember.
func (m Member) Validate() error {
	var faults []error
	if m.Addr == "" || len(m.Addr) > AddrMax {
		faults = append(faults, fmt.Errorf("%w: address %.80q: want 1 to %d bytes", ErrBadMember, m.Addr,
			AddrMax))
	}
	if len(m.Name) > NameMax {
		faults = append(faults, fmt.Errorf("%w: name %.80q: want at most %d bytes", ErrBadMember, m.Name,
			NameMax))
	}
	return errors.Join(faults...)
}

// membership is what the document has of one node.
type membership struct {
	Info crdt.LWW[Member] `cbor:"1,keyasint"`
	// Removed, once true, stays true in every join, whatever the stamps.
	Removed bool `cbor:"2,keyasint,omitempty"`
	// Progress is what the node has done in migrations.
	Progress migration.NodeProgress `cbor:"3,keyasint,omitzero"`
}

// Join implements crdt.Lattice.
func (m membership) Join(o membership) membership {
	return membership{Info: m.Info.Join(o.Info), Removed: m.Removed || o.Removed,
		Progress: m.Progress.Join(o.Progress)}
}

// members has all nodes that ever belonged to the cluster.
type members = crdt.Map[rt.NodeID, membership]

// aMember returns the membership of one node, to be joined into a document.
func aMember(id rt.NodeID, stamp hlc.Stamp, m Member, s migration.NodeProgress) members {
	return members{}.With(id, membership{Info: crdt.LWW[Member]{Stamp: stamp, Value: m}, Progress: s})
}

// document is the shared state of the cluster, which gossip spreads.
type document struct {
	ID      []byte        `cbor:"1,keyasint,omitempty"` // of the cluster, 16 bytes
	Founder rt.NodeID     `cbor:"2,keyasint"`
	Members members       `cbor:"3,keyasint"`
	Staged  layout.Staged `cbor:"4,keyasint"`
	// Layouts has fields 5 to 8.
	migration.Layouts
	Level FeatureLevel `cbor:"9,keyasint,omitempty"`
}

// Join implements crdt.Lattice. The founder sets ID and Founder, once. Documents of different clusters are
// never joined (the lower ID would win).
func (d document) Join(o document) document {
	j := document{ID: d.ID, Founder: d.Founder, Members: d.Members.Join(o.Members),
		Staged: d.Staged.Join(o.Staged), Layouts: d.Layouts.Join(o.Layouts), Level: max(d.Level, o.Level)}
	if len(d.ID) == 0 || len(o.ID) > 0 && bytes.Compare(o.ID, d.ID) < 0 {
		j.ID, j.Founder = o.ID, o.Founder
	}
	return j
}

// present reports whether id is a member that was not removed.
func (d document) present(id rt.NodeID) bool {
	m, ok := d.Members.Get(id)
	return ok && !m.Removed
}

// removed reports whether id is a member that was removed.
func (d document) removed(id rt.NodeID) bool {
	m, _ := d.Members.Get(id)
	return m.Removed
}

// progressOf returns the progress of a node; zero if it is no member. A removed node counts as lost, and its
// word for nothing.
func (d document) progressOf(id rt.NodeID) migration.NodeProgress {
	m, _ := d.Members.Get(id)
	if m.Removed {
		return migration.NodeProgress{Lost: true}
	}
	return m.Progress
}

// progressDelta returns a document that adds to the progress of a node.
func progressDelta(id rt.NodeID, s migration.NodeProgress) document {
	s.Proof = nil
	return document{Members: members{}.With(id, membership{Progress: s})}
}

// members returns the nodes that are not removed, ordered by id.
func (d document) members() []rt.NodeID {
	var ids []rt.NodeID
	for id, m := range d.Members.All() {
		if !m.Removed {
			ids = append(ids, id)
		}
	}
	return ids
}

// staged returns the staged roles and parameters. Removed and lost nodes have no role in it, even if one was
// staged.
func (d document) staged() layout.Staged {
	s := d.Staged
	for id, m := range d.Members.All() {
		if m.Removed || m.Progress.Lost {
			s = s.WithoutRole(hlc.StampMax, id)
		}
	}
	return s
}

// stamp returns the newest stamp in the document. Every change needs a later one.
func (d document) stamp() (newest hlc.Stamp) {
	for _, m := range d.Members.All() {
		newest = max(newest, m.Info.Stamp)
	}
	for _, w := range d.Staged.Roles.All() {
		newest = max(newest, w.Stamp)
	}
	for _, made := range d.Past.All() {
		newest = max(newest, made.Stamp)
	}
	return max(newest, d.Staged.Params.Stamp)
}
