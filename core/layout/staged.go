package layout

import (
	"fmt"
	"slices"

	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

// Staged holds the layout changes that operators have requested: the most recently staged role of each node
// and the most recently staged parameters. It is a CRDT that nodes gossip and merge, and it is never cleared.
// A change stops being pending once the current version contains it, so the changes of a lost apply remain
// pending. The zero value stages no changes.
type Staged struct {
	Roles  crdt.Map[rt.NodeID, crdt.LWW[StagedRole]] `cbor:"1,keyasint,omitzero"`
	Params crdt.LWW[Params]                          `cbor:"2,keyasint,omitzero"`
}

// StagedRole is the requested role of one node, or a request to remove it.
type StagedRole struct {
	// Remove requests that the node be removed from the layout. The other fields must then be zero.
	Remove   bool     `cbor:"1,keyasint,omitempty"`
	Zone     ZoneName `cbor:"2,keyasint,omitempty"`
	Capacity uint64   `cbor:"3,keyasint,omitempty"`
	Tags     []string `cbor:"4,keyasint,omitempty"`
}

// Validate checks the staged role of node and reports all problems at once.
//
// Errors: ErrParams.
func (w StagedRole) Validate(node rt.NodeID) error {
	switch {
	case !w.Remove:
		return Role{Node: node, Zone: w.Zone, Capacity: w.Capacity, Tags: w.Tags}.Validate()
	case w.Zone != "" || w.Capacity > 0 || len(w.Tags) > 0:
		return fmt.Errorf("node %s is staged for removal but also has a role: %w", node.Short(), ErrParams)
	}
	return nil
}

// Join implements crdt.Lattice. For each node's role, and for the parameters, the later timestamp wins.
func (s Staged) Join(o Staged) Staged {
	return Staged{Roles: s.Roles.Join(o.Roles), Params: s.Params.Join(o.Params)}
}

// WithRole returns s with the role r staged. The caller must validate r and take stamp from its clock.
func (s Staged) WithRole(stamp hlc.Stamp, r Role) Staged {
	s.Roles = s.Roles.With(r.Node, crdt.LWW[StagedRole]{Stamp: stamp, Value: StagedRole{
		Zone: r.Zone, Capacity: r.Capacity, Tags: slices.Sorted(slices.Values(r.Tags)),
	}})
	return s
}

// WithoutRole returns s with the removal of node staged.
func (s Staged) WithoutRole(stamp hlc.Stamp, node rt.NodeID) Staged {
	s.Roles = s.Roles.With(node, crdt.LWW[StagedRole]{Stamp: stamp, Value: StagedRole{Remove: true}})
	return s
}

// WithParams returns s with the parameters p staged. The caller must validate p.
func (s Staged) WithParams(stamp hlc.Stamp, p Params) Staged {
	s.Params = s.Params.Join(crdt.LWW[Params]{Stamp: stamp, Value: p})
	return s
}

// Desired returns the roles, sorted by node, and the parameters that result from applying the staged changes
// to current. A nil current has no roles and DefaultParams.
func (s Staged) Desired(current *Version) ([]Role, Params) {
	params := DefaultParams()
	var roles []Role
	if current != nil {
		params = current.Params
		for _, r := range current.Roles {
			if _, ok := s.Roles.Get(r.Node); !ok {
				roles = append(roles, r)
			}
		}
	}
	if s.Params.Stamp > 0 {
		params = s.Params.Value
	}
	for node, staged := range s.Roles.All() {
		if w := staged.Value; !w.Remove {
			roles = append(roles, Role{Node: node, Zone: w.Zone, Capacity: w.Capacity, Tags: w.Tags})
		}
	}
	slices.SortFunc(roles, compareRoles)
	return roles, params
}

// Next computes the version that results from applying the staged changes to current, which is nil before the
// first layout.
//
// Errors: as for Assign.
func (s Staged) Next(current *Version) (*Version, error) {
	roles, params := s.Desired(current)
	return Assign(roles, params, current)
}

// Change is the difference in one node's role between two lists of roles.
type Change struct {
	Node rt.NodeID `cbor:"1,keyasint"`
	From *Role     `cbor:"2,keyasint,omitempty"` // nil if the node has no role
	To   *Role     `cbor:"3,keyasint,omitempty"` // nil if the node has no role
}

// Pending returns the staged role changes that current does not yet contain, sorted by node, and reports
// whether the parameters would change. current is nil before the first layout.
func (s Staged) Pending(current *Version) (roles []Change, params bool) {
	wanted, wantedParams := s.Desired(current)
	if current == nil {
		return Changes(nil, wanted), true
	}
	return Changes(current.Roles, wanted), wantedParams != current.Params
}

// Changes returns the differences between two lists of roles. Both lists must be sorted by node, as is the
// result. The returned changes point into the arguments.
func Changes(from, to []Role) (list []Change) {
	for len(from) > 0 || len(to) > 0 {
		switch order := compareHeads(from, to); {
		case order < 0:
			list, from = append(list, Change{Node: from[0].Node, From: &from[0]}), from[1:]
		case order > 0:
			list, to = append(list, Change{Node: to[0].Node, To: &to[0]}), to[1:]
		default:
			if !equalRoles(from[0], to[0]) {
				list = append(list, Change{Node: from[0].Node, From: &from[0], To: &to[0]})
			}
			from, to = from[1:], to[1:]
		}
	}
	return list
}

// compareHeads compares the first nodes of two role lists, at least one of which must be non-empty. An empty
// list sorts last.
func compareHeads(a, b []Role) int {
	switch {
	case len(a) == 0:
		return 1
	case len(b) == 0:
		return -1
	}
	return compareRoles(a[0], b[0])
}

func equalRoles(a, b Role) bool {
	return a.Node == b.Node && a.Zone == b.Zone && a.Capacity == b.Capacity && slices.Equal(a.Tags, b.Tags)
}
