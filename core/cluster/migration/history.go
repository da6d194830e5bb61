package migration

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"granary/core/layout"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

// ErrNoVersion indicates that a layout version is not in the history.
var ErrNoVersion = errors.New("the history has no such layout version")

// PastMax is the number of layout versions kept in the history, including the live one.
const PastMax = 32

// History is the layout history: the newest PastMax versions by number, each with its creation timestamp.
type History = crdt.Map[crdt.UintKey, crdt.LWW[HistoryEntry]]

// HistoryEntry is one version in the history. It stores only the role changes relative to the previous
// version; full roles are reconstructed from the live version.
type HistoryEntry struct {
	Hash    layout.Hash         `cbor:"1,keyasint"`
	Parent  layout.Hash         `cbor:"2,keyasint"`
	Params  layout.Params       `cbor:"3,keyasint"`
	Changes []layout.RoleChange `cbor:"4,keyasint,omitempty"` // sorted by node
	Usable  uint64              `cbor:"5,keyasint"`           // usable capacity in bytes, not counting replication
	Moves   int                 `cbor:"6,keyasint"`           // replicas moved; all of them for the first version
}

// joinHistory merges two histories and keeps the newest PastMax versions. This is still a lattice join,
// because a dropped version is older than PastMax others and remains so in every later merge.
func joinHistory(a, b History) History {
	all := a.Join(b)
	excess := all.Len() - PastMax
	if excess <= 0 {
		return all
	}
	return all.FilterMap(func(_ crdt.UintKey, made crdt.LWW[HistoryEntry]) (crdt.LWW[HistoryEntry], bool) {
		excess--
		return made, excess < 0
	})
}

// FilterPeerHistory returns the acceptable part of another node's history: its versions newer than l's, up to its
// own newest. An entry that l already has is accepted only if it differs in nothing but its timestamp.
func (l Layouts) FilterPeerHistory(others Layouts) History {
	type entry = crdt.LWW[HistoryEntry]
	return others.Past.FilterMap(func(number crdt.UintKey, made entry) (entry, bool) {
		known, ok := l.Past.Get(number)
		switch {
		case ok:
			return made, reflect.DeepEqual(known.Value, made.Value)
		case uint64(number) == others.NewestNumber():
			is, _ := historyDelta(made.Stamp, others.Layout, others.Before).Get(number)
			return is, true
		}
		return made, l.NewestNumber() < uint64(number) && uint64(number) < others.NewestNumber() && made.Value.isValid()
	})
}

// isValid reports whether the entry's parameters and roles are valid, which also bounds its size.
func (e HistoryEntry) isValid() bool {
	for _, c := range e.Changes {
		for _, role := range []*layout.Role{c.From, c.To} {
			if role != nil && role.Validate() != nil {
				return false
			}
		}
	}
	return len(e.Changes) <= 2*layout.NodesMax && e.Params.Validate() == nil
}

// historyDelta returns a history that contains only version v, for merging into a document. prev is nil for
// the first version.
func historyDelta(stamp hlc.Stamp, v, prev *layout.Version) History {
	var had []layout.Role
	if prev != nil {
		had = prev.Roles
	}
	return History{}.JoinKey(crdt.UintKey(v.Number), crdt.LWW[HistoryEntry]{
		Stamp: stamp,
		Value: HistoryEntry{
			Hash:    v.Hash(),
			Parent:  v.Parent,
			Params:  v.Params,
			Changes: layout.DiffRoles(had, v.Roles),
			Usable:  v.UsableCapacity(),
			Moves:   v.CountMovesFrom(prev),
		},
	})
}

// RolesAt returns the roles and parameters of a version in the history, by undoing the changes of each version
// starting from the newest. l must have a layout.
//
// Errors: ErrNoVersion.
func (l Layouts) RolesAt(number uint64) ([]layout.Role, layout.Params, error) {
	roles, hash := map[rt.NodeID]layout.Role{}, l.Layout.Hash()
	for _, r := range l.Layout.Roles {
		roles[r.Node] = r
	}

	for n := l.NewestNumber(); ; n-- {
		made, ok := l.Past.Get(crdt.UintKey(n))
		if !ok || made.Value.Hash != hash || number > n || n == 0 {
			return nil, layout.Params{}, fmt.Errorf("layout version %d: %w: %s", number, ErrNoVersion, l.historyRange())
		}
		if n == number {
			byNode := func(a, b layout.Role) int { return a.Node.Compare(b.Node) }
			return slices.SortedFunc(maps.Values(roles), byNode), made.Value.Params, nil
		}
		for _, c := range made.Value.Changes {
			delete(roles, c.Node)
			if c.From != nil {
				roles[c.Node] = *c.From
			}
		}
		hash = made.Value.Parent
	}
}

// WasStorageNode reports whether a version in the history has changed or ended a node's role as a storage node.
func (l Layouts) WasStorageNode(id rt.NodeID) bool {
	for _, made := range l.Past.All() {
		for _, c := range made.Value.Changes {
			if c.Node == id && c.From != nil && c.From.IsStorageNode() {
				return true
			}
		}
	}
	return false
}

// historyRange describes the range of versions in the history, for error messages.
func (l Layouts) historyRange() string {
	past := l.History()
	if len(past) == 0 {
		return "it is empty"
	}
	return fmt.Sprintf("it has %d to %d", past[0].Number, past[len(past)-1].Number)
}

// PastVersion describes a version in the layout history.
type PastVersion struct {
	HistoryEntry
	Number uint64
	Made   hlc.Stamp
}

// History returns up to PastMax of the most recent layout versions, oldest first.
func (l Layouts) History() []PastVersion {
	var list []PastVersion
	for number, made := range l.Past.All() {
		list = append(list, PastVersion{HistoryEntry: made.Value, Number: uint64(number), Made: made.Stamp})
	}
	return list
}
