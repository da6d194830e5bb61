package membership

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

var kindDocument = codec.Register(0x01, 1, "cluster document")

// Limits on the fields of Member.
const (
	// AddrMax is the maximum length of an address, in bytes.
	AddrMax = 256
	// NameMax is the maximum length of a name, in bytes.
	NameMax = 128
)

// MemberInfo is the information that a node publishes about itself.
type MemberInfo struct {
	Addr string `cbor:"1,keyasint"` // address at which peers connect to it
	Name string `cbor:"2,keyasint"` // display name
	// Encrypted is true if the node encrypts data at rest.
	Encrypted bool `cbor:"3,keyasint,omitempty"`
	// Services is zero until the node has announced them, which needs FeatureServices.
	Services Services `cbor:"4,keyasint,omitempty"`
}

// Validate checks m and reports all problems at once.
//
// Errors: ErrBadMember.
func (m MemberInfo) Validate() error {
	var faults []error
	if m.Addr == "" || len(m.Addr) > AddrMax {
		faults = append(faults, fmt.Errorf("%w: address %.80q: want 1 to %d bytes", ErrBadMember, m.Addr, AddrMax))
	}
	if len(m.Name) > NameMax {
		faults = append(faults, fmt.Errorf("%w: name %.80q: want at most %d bytes", ErrBadMember, m.Name, NameMax))
	}
	return errors.Join(faults...)
}

// memberEntry is the cluster document's entry for one node.
type memberEntry struct {
	Info crdt.LWW[MemberInfo] `cbor:"1,keyasint"`
	// Removed is permanent: once true, it survives every merge regardless of timestamps.
	Removed bool `cbor:"2,keyasint,omitempty"`
	// Progress is the node's progress in layout migrations.
	Progress migration.NodeProgress `cbor:"3,keyasint,omitzero"`
}

// Join implements crdt.Lattice.
func (m memberEntry) Join(o memberEntry) memberEntry {
	return memberEntry{
		Info:     m.Info.Join(o.Info),
		Removed:  m.Removed || o.Removed,
		Progress: m.Progress.Join(o.Progress),
	}
}

// memberMap holds an entry for every node that has ever belonged to the cluster.
type memberMap = crdt.Map[rt.NodeID, memberEntry]

// memberDelta returns a memberMap with a single entry, for merging into a document.
func memberDelta(id rt.NodeID, stamp hlc.Stamp, m MemberInfo, s migration.NodeProgress) memberMap {
	return memberMap{}.JoinKey(id, memberEntry{Info: crdt.LWW[MemberInfo]{Stamp: stamp, Value: m}, Progress: s})
}

// document is the cluster document: the shared membership and layout state that nodes replicate by gossip.
type document struct {
	ID      []byte               `cbor:"1,keyasint,omitempty"` // cluster ID, 16 bytes
	Founder rt.NodeID            `cbor:"2,keyasint"`
	Members memberMap            `cbor:"3,keyasint"`
	Staged  layout.StagedChanges `cbor:"4,keyasint"`
	// Layouts occupies CBOR keys 5 to 8.
	migration.Layouts
	Level  FeatureLevel `cbor:"9,keyasint,omitempty"`
	Origin Origin       `cbor:"10,keyasint,omitzero"`
}

// Join implements crdt.Lattice. ID and Founder are set once, by the founder. Documents of different clusters
// are never joined; if they were, the lower ID would win.
func (d document) Join(o document) document {
	j := document{
		ID:      d.ID,
		Founder: d.Founder,
		Members: d.Members.Join(o.Members),
		Origin:  d.Origin.Join(o.Origin),
		Staged:  d.Staged.Join(o.Staged),
		Layouts: d.Layouts.Join(o.Layouts),
		Level:   max(d.Level, o.Level),
	}
	if len(d.ID) == 0 || (len(o.ID) > 0 && bytes.Compare(o.ID, d.ID) < 0) {
		j.ID, j.Founder = o.ID, o.Founder
	}
	return j
}

// isMember reports whether id is a member that has not been removed.
func (d document) isMember(id rt.NodeID) bool {
	m, ok := d.Members.Get(id)
	return ok && !m.Removed
}

// isRemoved reports whether id is a member that has been removed.
func (d document) isRemoved(id rt.NodeID) bool {
	m, _ := d.Members.Get(id)
	return m.Removed
}

// progressOf returns a node's migration progress, or the zero value for a non-member. A removed node is
// reported as lost, and its claimed progress is ignored.
func (d document) progressOf(id rt.NodeID) migration.NodeProgress {
	m, _ := d.Members.Get(id)
	if m.Removed {
		return migration.NodeProgress{Lost: true}
	}
	return m.Progress
}

// progressDelta returns a document delta that advances a node's migration progress.
func progressDelta(id rt.NodeID, s migration.NodeProgress) document {
	s.Proof = nil
	return document{Members: memberMap{}.JoinKey(id, memberEntry{Progress: s})}
}

// memberIDs returns the members that have not been removed, sorted by ID.
func (d document) memberIDs() []rt.NodeID {
	var ids []rt.NodeID
	for id, m := range d.Members.All() {
		if !m.Removed {
			ids = append(ids, id)
		}
	}
	return ids
}

// otherMembers returns the members other than self that have not been removed, sorted by ID.
func (d document) otherMembers(self rt.NodeID) []rt.NodeID {
	return slices.DeleteFunc(d.memberIDs(), func(id rt.NodeID) bool { return id == self })
}

// effectiveStaged returns the staged roles and parameters, with the removal of every removed or lost node
// staged in place of any role.
func (d document) effectiveStaged() layout.StagedChanges {
	s := d.Staged
	for id, m := range d.Members.All() {
		if m.Removed || m.Progress.Lost {
			s = s.WithoutRole(hlc.StampMax, id)
		}
	}
	return s
}

// newestStamp returns the newest timestamp in the document. Every update must use a later one.
func (d document) newestStamp() (newest hlc.Stamp) {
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
