package layout

import (
	"fmt"
	"slices"

	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

// StagedChanges holds the layout changes that operators have requested: the most recently staged role of each node
// and the most recently staged parameters. It is a CRDT that nodes gossip and merge, and it is never cleared.
// A change stops being pending once the current version contains it, so the changes of a lost apply remain
// pending. The zero value stages no changes.
type StagedChanges struct {
	Roles  crdt.Map[rt.NodeID, crdt.LWW[StagedRole]] `cbor:"1,keyasint,omitzero"`
	Params crdt.LWW[Params]                          `cbor:"2,keyasint,omitzero"`
}

// StagedRole is the requested role of one node, or a request to remove it.
type StagedRole struct {
	// Remove requests that the node be removed from the layout. Zone, Capacity and Tags must then be zero.
	Remove   bool     `cbor:"1,keyasint,omitempty"`
	Zone     ZoneName `cbor:"2,keyasint,omitempty"`
	Capacity uint64   `cbor:"3,keyasint,omitempty"`
	Tags     []string `cbor:"4,keyasint,omitempty"`
	// Approved, if not zero, is a version with this change that an operator has approved, and that the cluster is to
	// apply. With Remove, the approval includes the node's removal from the cluster.
	Approved Hash `cbor:"5,keyasint,omitzero"`
}

// Validate checks the staged role of node and reports all problems at once.
//
// Errors: ErrParams.
func (r StagedRole) Validate(node rt.NodeID) error {
	switch {
	case !r.Remove:
		return Role{Node: node, Zone: r.Zone, Capacity: r.Capacity, Tags: r.Tags}.Validate()
	case r.Zone != "" || r.Capacity > 0 || len(r.Tags) > 0:
		return fmt.Errorf("node %s is staged for removal but also has a role: %w", node.Short(), ErrParams)
	}
	return nil
}

// Join implements crdt.Lattice. For each node's role, and for the parameters, the later timestamp wins.
func (s StagedChanges) Join(o StagedChanges) StagedChanges {
	return StagedChanges{Roles: s.Roles.Join(o.Roles), Params: s.Params.Join(o.Params)}
}

// WithRole returns s with the role r staged. The caller must validate r and take stamp from its clock.
func (s StagedChanges) WithRole(stamp hlc.Stamp, r Role) StagedChanges {
	s.Roles = s.Roles.JoinKey(r.Node, crdt.LWW[StagedRole]{
		Stamp: stamp,
		Value: StagedRole{
			Zone:     r.Zone,
			Capacity: r.Capacity,
			Tags:     slices.Sorted(slices.Values(r.Tags)),
		},
	})
	return s
}

// WithoutRole returns s with the removal of node staged.
func (s StagedChanges) WithoutRole(stamp hlc.Stamp, node rt.NodeID) StagedChanges {
	s.Roles = s.Roles.JoinKey(node, crdt.LWW[StagedRole]{Stamp: stamp, Value: StagedRole{Remove: true}})
	return s
}

// WithApproval returns s with the role that node has in v staged, or else its removal, and with v approved; see
// StagedRole.Approved.
func (s StagedChanges) WithApproval(stamp hlc.Stamp, node rt.NodeID, v *Version) StagedChanges {
	r, hasRole := v.Role(node)
	role := StagedRole{Remove: !hasRole, Zone: r.Zone, Capacity: r.Capacity, Tags: r.Tags, Approved: v.Hash()}
	s.Roles = s.Roles.JoinKey(node, crdt.LWW[StagedRole]{Stamp: stamp, Value: role})
	return s
}

// WithParams returns s with the parameters p staged. The caller must validate p.
func (s StagedChanges) WithParams(stamp hlc.Stamp, p Params) StagedChanges {
	s.Params = s.Params.Join(crdt.LWW[Params]{Stamp: stamp, Value: p})
	return s
}

// DesiredRoles returns the roles, sorted by node, and the parameters that result from applying the staged changes
// to current. A nil current has no roles and DefaultParams. Parameters that Params.FitTo has lowered rise again as soon
// as the roles allow it.
func (s StagedChanges) DesiredRoles(current *Version) ([]Role, Params) {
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
	return roles, params.restoreOn(roles)
}

// NextVersion computes the version that results from applying the staged changes to current, which is nil before the
// first layout.
//
// Errors: as for Assign.
func (s StagedChanges) NextVersion(current *Version) (*Version, error) {
	roles, params := s.DesiredRoles(current)
	return Assign(roles, params, current)
}

// RoleChange is the difference in one node's role between two lists of roles.
type RoleChange struct {
	Node rt.NodeID `cbor:"1,keyasint"`
	From *Role     `cbor:"2,keyasint,omitempty"` // nil if the node has no role
	To   *Role     `cbor:"3,keyasint,omitempty"` // nil if the node has no role
}

// Pending returns the staged role changes that current does not yet contain, sorted by node, and reports
// whether the parameters would change. current is nil before the first layout.
func (s StagedChanges) Pending(current *Version) (roles []RoleChange, params bool) {
	wanted, wantedParams := s.DesiredRoles(current)
	if current == nil {
		return DiffRoles(nil, wanted), true
	}
	return DiffRoles(current.Roles, wanted), wantedParams != current.Params
}

// DiffRoles returns the differences between two lists of roles. Both lists must be sorted by node, as is the
// result. The returned changes point into the arguments.
func DiffRoles(from, to []Role) (list []RoleChange) {
	for len(from) > 0 || len(to) > 0 {
		switch {
		case len(to) == 0, len(from) > 0 && compareRoles(from[0], to[0]) < 0:
			list, from = append(list, RoleChange{Node: from[0].Node, From: &from[0]}), from[1:]
		case len(from) == 0, compareRoles(from[0], to[0]) > 0:
			list, to = append(list, RoleChange{Node: to[0].Node, To: &to[0]}), to[1:]
		default:
			if !equalRoles(from[0], to[0]) {
				list = append(list, RoleChange{Node: from[0].Node, From: &from[0], To: &to[0]})
			}
			from, to = from[1:], to[1:]
		}
	}
	return list
}

func equalRoles(a, b Role) bool {
	return a.Node == b.Node && a.Zone == b.Zone && a.Capacity == b.Capacity && slices.Equal(a.Tags, b.Tags)
}
