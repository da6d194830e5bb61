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

// ErrNoVersion means that the history lacks a layout version.
var ErrNoVersion = errors.New("the history has no such layout version")

// PastMax is how many versions of the layout the history keeps, the live one included.
const PastMax = 32

// past is the history: the newest PastMax versions by number, each with the stamp at which it was made.
type past = crdt.Map[crdt.Uint, crdt.LWW[pastVersion]]

// pastVersion is one version in the history. It has only the changes to the roles of the version before it;
// the roles follow from those of the live version.
type pastVersion struct {
	Hash    layout.Hash     `cbor:"1,keyasint"`
	Parent  layout.Hash     `cbor:"2,keyasint"`
	Params  layout.Params   `cbor:"3,keyasint"`
	Changes []layout.Change `cbor:"4,keyasint,omitempty"`
	Usable  uint64          `cbor:"5,keyasint"`
	Moves   int             `cbor:"6,keyasint"`
}

// joinPast returns the newest PastMax versions of both. This is a join as well: a version that it drops is
// older than PastMax others, and stays so in every later join.
func joinPast(a, b past) past {
	all := a.Join(b)
	excess := all.Len() - PastMax
	if excess <= 0 {
		return all
	}
	var newest past
	for number, made := range all.All() {
		if excess--; excess < 0 {
			newest = newest.With(number, made)
		}
	}
	return newest
}

// NewHistory returns what the history of others adds: the versions after the newest one of l, up to theirs.
// What l knows of a version changes in its stamp only.
func (l Layouts) NewHistory(others Layouts) past {
	type entry = crdt.LWW[pastVersion]
	return others.Past.Select(func(number crdt.Uint, made entry) (entry, bool) {
		known, ok := l.Past.Get(number)
		switch {
		case ok:
			return made, reflect.DeepEqual(known.Value, made.Value)
		case uint64(number) == others.Number():
			is, _ := recorded(made.Stamp, others.Layout, others.Before).Get(number)
			return is, true
		}
		return made, l.Number() < uint64(number) && uint64(number) < others.Number() && made.Value.valid()
	})
}

// valid reports whether the parameters and roles of a version are legal, and so of bounded length.
func (v pastVersion) valid() bool {
	for _, c := range v.Changes {
		for _, role := range []*layout.Role{c.From, c.To} {
			if role != nil && role.Validate() != nil {
				return false
			}
		}
	}
	return len(v.Changes) <= 2*layout.NodesMax && v.Params.Validate() == nil
}

// recorded returns the history entry of a version, to be joined into a document. prev is nil for the first.
func recorded(stamp hlc.Stamp, v, prev *layout.Version) past {
	var had []layout.Role
	if prev != nil {
		had = prev.Roles
	}
	return past{}.With(crdt.Uint(v.Number), crdt.LWW[pastVersion]{Stamp: stamp, Value: pastVersion{
		Hash: v.Hash(), Parent: v.Parent, Params: v.Params, Changes: layout.Changes(had, v.Roles),
		Usable: v.Usable(), Moves: v.Moves(prev)}})
}

// Roles returns the roles and parameters of a version in the history. It starts at the newest version, which
// must exist, and undoes the changes of one version after the other.
//
// Errors: ErrNoVersion.
func (l Layouts) Roles(number uint64) ([]layout.Role, layout.Params, error) {
	roles, hash := map[rt.NodeID]layout.Role{}, l.Layout.Hash()
	for _, r := range l.Layout.Roles {
		roles[r.Node] = r
	}
	for n := l.Number(); ; n-- {
		made, ok := l.Past.Get(crdt.Uint(n))
		if !ok || made.Value.Hash != hash || number > n || n == 0 {
			return nil, layout.Params{}, fmt.Errorf("layout version %d: %w: %s", number, ErrNoVersion,
				l.historyRange())
		}
		if n == number {
			byNode := func(a, b layout.Role) int { return a.Node.Compare(b.Node) }
			return slices.SortedFunc(maps.Values(roles), byNode), made.Value.Params, nil
		}
		for _, c := range made.Value.Changes {
			if delete(roles, c.Node); c.From != nil {
				roles[c.Node] = *c.From
			}
		}
		hash = made.Value.Parent
	}
}

// historyRange says, in words, which versions the history has.
func (l Layouts) historyRange() string {
	first, last := crdt.Uint(0), crdt.Uint(0)
	for number := range l.Past.All() {
		if first == 0 {
			first = number
		}
		last = number
	}
	if first == 0 {
		return "it is empty"
	}
	return fmt.Sprintf("it has %d to %d", first, last)
}

// PastVersion is a version in the history of the layout.
type PastVersion struct {
	Number uint64
	Hash   layout.Hash
	Made   hlc.Stamp
	Params layout.Params
	// Changes are what it changed in the roles of the version before it, ascending by node.
	Changes []layout.Change
	Usable  uint64 // bytes, replicas not counted
	Moves   int    // replicas that it moved; all of them in the first version
}

// History returns the newest versions of the layout, oldest first, at most PastMax.
func (l Layouts) History() []PastVersion {
	var list []PastVersion
	for number, made := range l.Past.All() {
		v := made.Value
		list = append(list, PastVersion{Number: uint64(number), Hash: v.Hash, Made: made.Stamp,
			Params: v.Params, Changes: v.Changes, Usable: v.Usable, Moves: v.Moves})
	}
	return list
}
