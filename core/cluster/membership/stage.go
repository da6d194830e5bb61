package membership

import (
	"context"
	"fmt"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

// StageRole stages a node's role for the next layout.
//
// Errors: ErrNotMember, ErrLost, ErrUnsuitable.
func (l *LayoutChanger) StageRole(ctx context.Context, role layout.Role) error {
	return l.updateDocument(ctx, func(doc document, stamp hlc.Stamp) (document, error) {
		if !doc.isMember(role.Node) {
			return doc, fmt.Errorf("node %s: %w", role.Node.Short(), ErrNotMember)
		}
		if doc.progressOf(role.Node).Lost {
			return doc, fmt.Errorf("node %s: %w: start it with an empty data directory, which gives it a new key",
				role.Node.Short(), ErrLost)
		}
		if err := role.Validate(); err != nil {
			return doc, fmt.Errorf("%w: %w", ErrUnsuitable, err)
		}
		return document{Staged: layout.StagedChanges{}.WithRole(stamp, role)}, nil
	})
}

// StageParams stages the parameters of the next layout. change is called with the live parameters, including
// any staged changes, and modifies them in place.
//
// Errors: ErrNoCluster, ErrUnsuitable.
func (l *LayoutChanger) StageParams(ctx context.Context, change func(*layout.Params)) error {
	return l.updateDocument(ctx, func(doc document, stamp hlc.Stamp) (document, error) {
		if len(doc.ID) == 0 {
			return doc, ErrNoCluster
		}
		_, params := doc.effectiveStaged().DesiredRoles(doc.Layout)
		change(&params)
		if err := params.Validate(); err != nil {
			return doc, fmt.Errorf("%w: %w", ErrUnsuitable, err)
		}
		return document{Staged: layout.StagedChanges{}.WithParams(stamp, params)}, nil
	})
}

// StageRoleRemoval stages the removal of a node's role. The node remains a member.
//
// Errors: ErrNotMember if the node is not a member or has no role.
func (l *LayoutChanger) StageRoleRemoval(ctx context.Context, node rt.NodeID) error {
	return l.updateDocument(ctx, func(doc document, stamp hlc.Stamp) (document, error) {
		roles, _ := doc.effectiveStaged().DesiredRoles(doc.Layout)
		for _, r := range roles {
			if r.Node == node {
				return document{Staged: layout.StagedChanges{}.WithoutRole(stamp, node)}, nil
			}
		}
		return doc, fmt.Errorf("node %s has no role: %w", node.Short(), ErrNotMember)
	})
}

// StageRevert stages the roles and parameters of an earlier layout version. If number is 0 it uses the live
// version, which discards all staged changes. Removed nodes get no role.
//
// Errors: ErrNoCluster, ErrNoLayout, migration.ErrNoVersion.
func (l *LayoutChanger) StageRevert(ctx context.Context, number uint64) error {
	return l.updateDocument(ctx, func(doc document, stamp hlc.Stamp) (document, error) {
		switch {
		case len(doc.ID) == 0:
			return doc, ErrNoCluster
		case doc.Layout == nil:
			return doc, fmt.Errorf("%w: there is no version to revert to", ErrNoLayout)
		}

		roles, params := doc.Layout.Roles, doc.Layout.Params
		if number != 0 {
			var err error
			if roles, params, err = doc.RolesAt(number); err != nil {
				return doc, err
			}
		}

		return doc.stagingDelta(roles, params, stamp), nil
	})
}

// stagingDelta returns the document delta after which the given roles and parameters are the desired ones.
func (d document) stagingDelta(roles []layout.Role, params layout.Params, stamp hlc.Stamp) document {
	var delta layout.StagedChanges
	wanted, wantedParams := d.effectiveStaged().DesiredRoles(d.Layout)
	for _, change := range layout.DiffRoles(wanted, roles) {
		switch {
		case change.To == nil:
			delta = delta.WithoutRole(stamp, change.Node)
		case d.isMember(change.Node):
			delta = delta.WithRole(stamp, *change.To)
		}
	}

	// Lowered parameters depend on the roles, so the desired ones may change with those.
	if params != wantedParams || params.WantedReplicas+params.WantedRegions > 0 {
		delta = delta.WithParams(stamp, params)
	}
	return document{Staged: delta}
}
