package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/phrase"
	"granary/core/rt"
)

const (
	// decideTimeout is the timeout for reaching consensus on a layout version.
	decideTimeout = 15 * time.Second
	// autoApplyInterval is the minimum interval between automatic attempts to apply a layout, such as one
	// that replaces the replicas of removed nodes.
	autoApplyInterval = 30 * time.Second
)

// Consensus is a consensus service that decides one permanent value per key. It is implemented by
// *paxos.Registers over the voters of the live layout.
type Consensus interface {
	// Decide proposes value for key and returns the decided value, which differs from value if another one
	// was decided first.
	Decide(ctx context.Context, key string, value []byte) ([]byte, error)
	// ScanAccepted calls f, in key order, for each key that begins with prefix, until f returns false. value is
	// the last value that this node accepted; it may not be decided.
	ScanAccepted(prefix string, f func(key string, value []byte) bool) error
	// PollVoters returns a value that other voters of set have accepted for key, or nil if there is none. If
	// isCertain is false, too few voters remember their votes to rule out that a value was decided.
	PollVoters(ctx context.Context, key string, set layout.QuorumSet, plan migration.Plan) (value []byte,
		isCertain bool, err error)
}

// LayoutChanger stages roles and parameters, and has the voters decide on the next layout version. It is safe for
// concurrent use.
type LayoutChanger struct {
	*localNode
	gossip         *gossiper
	updateDocument updateFunc
	agreement      Consensus // nil before Start

	applyMu *rt.Mutex // held by applyVersion

	// The fields below need no lock, because only the gossip loop accesses them.
	// undecidedSince is when this node first noticed that a version it accepted is undecided, or 0.
	undecidedSince time.Duration
	// nextAutoApply is the earliest time at which this node may next apply a layout automatically.
	nextAutoApply time.Duration
	// nextDeparture is the same for Cluster.continueDepartures.
	nextDeparture time.Duration
}

// applyDueChanges makes the layout changes that need no operator. It completes a decision that its proposer abandoned,
// reassigns the replicas of removed nodes, and grows a single node to three replicas. On the founder, it applies the
// first layout once enough nodes have joined.
func (l *LayoutChanger) applyDueChanges(ctx context.Context) {
	doc, _ := l.docs.snapshot()
	l.finishAbandonedLayoutDecision(doc)
	l.maybeReassignRemovedNodes(doc)
	l.maybeGrowToThreeReplicas(doc)
	if len(doc.ID) == 0 || doc.Founder != l.env.Self() || doc.Layout != nil || doc.firstLayoutBlocker() != "" {
		return
	}
	if number, err := l.applyVersion(ctx, nil); err == nil {
		l.env.Info("first layout applied", "version", number)
	} else if ctx.Err() == nil {
		l.env.Warn("the first layout could not be applied", "err", err)
	}
}

// NotReadyReason explains to an operator why the node cannot serve requests: the cluster has no layout yet,
// or this node was removed. It returns an empty string if neither applies.
func (c *Cluster) NotReadyReason() string {
	doc, _ := c.docs.snapshot()
	if doc.isRemoved(c.env.Self()) {
		return "this node was removed from its cluster permanently: shut it down; to reuse the machine, run " +
			"granary join with an empty data directory and empty block disks"
	}
	if doc.Layout != nil {
		return ""
	}
	if why := doc.firstLayoutBlocker(); why != "" {
		return why
	}
	return "the first layout is being computed"
}

// firstLayoutBlocker describes the nodes or zones still needed for the first layout, or returns an empty
// string if there are enough.
func (d document) firstLayoutBlocker() string {
	if len(d.ID) == 0 {
		return "this node belongs to no cluster yet: run granary init or granary join"
	}
	roles, params := d.effectiveStaged().DesiredRoles(nil)
	switch storing, zones, _ := layout.CountDomains(roles); {
	case storing < params.Replicas:
		return fmt.Sprintf("%s needed: %d of %d storage nodes have joined",
			phrase.Count(params.Replicas-storing, "more node"), storing, params.Replicas)
	case zones < params.MinZones:
		return fmt.Sprintf("%s needed: the storage nodes are in %d of %d zones; if one was given the wrong zone, "+
			"run granary layout assign NODE --zone ZONE",
			phrase.Count(params.MinZones-zones, "more zone"), zones, params.MinZones)
	}
	return ""
}

// ApplyStaged creates a new layout version from the staged changes and returns its number. If no changes are
// staged, it returns the number of the current version. Data then migrates in the background while reads and
// writes continue; see DESIGN.md.
//
// Errors: ErrNoCluster; ErrNotReady and ErrUnsuitable, with the reason; ErrMigrating; ErrChanged if a
// different version was chosen; errors from Consensus. After an error with an unknown outcome, the
// version may already be chosen, or may be chosen later.
func (l *LayoutChanger) ApplyStaged(ctx context.Context) (number uint64, err error) {
	if err := l.gossip.syncWithVoters(ctx); err != nil {
		return 0, err
	}
	return l.applyVersion(ctx, nil)
}

// ApplyVersion applies a version that was computed in advance, so that an operator could review it. v must be
// the successor of the live version, and must have either the staged roles and parameters or, for a
// rebalance, those of the live version. ApplyVersion therefore never applies a change that was staged after v
// was computed. Calling SyncWithVoters before computing v makes a rejection unlikely.
//
// Errors: ErrChanged if v does not match the current state; otherwise as for ApplyStaged.
func (l *LayoutChanger) ApplyVersion(ctx context.Context, v *layout.Version) error {
	if err := l.gossip.syncWithVoters(ctx); err != nil {
		return err
	}
	_, err := l.applyVersion(ctx, v)
	return err
}

// applyVersion has the voters decide on the next layout version, installs it and returns its number. If
// version is nil, it is computed from the staged changes. It fails while a migration is running.
func (l *LayoutChanger) applyVersion(ctx context.Context, version *layout.Version) (number uint64, err error) {
	if doc, _ := l.docs.snapshot(); len(doc.ID) == 0 {
		return 0, ErrNoCluster
	}
	if err := l.applyMu.Lock(ctx); err != nil {
		return 0, err
	}
	defer l.applyMu.Unlock()

	// Read the document again, since another version may have been applied during the wait for the lock.
	doc, _ := l.docs.snapshot()
	switch {
	case doc.Layout == nil && doc.firstLayoutBlocker() != "":
		return 0, fmt.Errorf("%w: %s", ErrNotReady, doc.firstLayoutBlocker())
	case doc.Layout == nil && doc.Founder != l.env.Self():
		// Without a layout there are no voters yet, so a single node must choose.
		return 0, fmt.Errorf("%w: the founder, %s, applies the first layout", ErrNotReady, l.docs.describe(doc.Founder))
	}

	if version == nil {
		if roles, params := doc.effectiveStaged().Pending(doc.Layout); len(roles) == 0 && !params {
			return doc.NewestNumber(), nil
		}
		if version, err = doc.effectiveStaged().NextVersion(doc.Layout); err != nil {
			return 0, fmt.Errorf("%w: %w", ErrUnsuitable, err)
		}
	}
	if err := doc.checkSuccessor(version); err != nil {
		return 0, err
	}

	// Routing and fences handle at most two live versions.
	if doc.Migrating() {
		return 0, fmt.Errorf("%w: version %d is not retired: see granary status", ErrMigrating, doc.Before.Number)
	}

	// Another node may propose the same version number. The voters choose one, and this node installs the
	// winner even if it is not its own.
	l.recomputeAndCompareLayout(version, doc.Layout)
	chosen, err := l.decideAndInstall(ctx, version)
	if err != nil {
		return 0, err
	}
	if chosen.Hash() != version.Hash() {
		return chosen.Number, fmt.Errorf("another version %d was chosen: %w", chosen.Number, ErrChanged)
	}
	return chosen.Number, nil
}

// decideAndInstall proposes v as the successor of the live version and installs the chosen version in the
// document. It returns the chosen version, which may differ from v.
func (l *LayoutChanger) decideAndInstall(ctx context.Context, v *layout.Version) (*layout.Version, error) {
	chosen, err := l.decideVersion(ctx, v)
	if err != nil {
		return nil, err
	}
	return chosen, l.updateDocument(ctx, func(now document, stamp hlc.Stamp) (document, error) {
		return now.layoutDelta(chosen, stamp), nil
	})
}

// decideVersion proposes v to the voters of the live layout and returns the version they choose. The founder
// decides the first layout alone, since there are no voters yet.
func (l *LayoutChanger) decideVersion(ctx context.Context, v *layout.Version) (*layout.Version, error) {
	if v.Number == 1 {
		return v, nil
	}
	ctx, cancel := l.endpoint.WithTimeout(ctx, decideTimeout)
	defer cancel()
	raw, err := v.Seal()
	if err != nil {
		return nil, err
	}
	decided, err := l.agreement.Decide(ctx, layoutRegisterKey(v.Number), raw)
	if err != nil {
		if l.docs.current().NewestNumber() >= v.Number || errors.Is(err, migration.ErrOldLayout) {
			return nil, fmt.Errorf("version %d was already chosen by other nodes: %w", v.Number, ErrChanged)
		}
		return nil, fmt.Errorf("choose layout version %d: %w", v.Number, err)
	}
	return layout.OpenVersion(decided)
}

// recomputeAndCompareLayout recomputes a peer's layout if it directly follows this node's version. A mismatch
// indicates a bug in one of the two programs, but the layout is still valid.
func (l *LayoutChanger) recomputeAndCompareLayout(theirs, ours *layout.Version) {
	if (ours == nil && theirs.Number != 1) || (ours != nil && theirs.Parent != ours.Hash()) {
		return
	}
	if err := theirs.VerifyByRecomputing(ours); err != nil {
		l.env.Error("a peer computed a different layout than this node", "err", err)
		l.env.Always(false, "all nodes compute the same layout")
	}
}

// layoutDelta returns the document delta that installs a chosen version. For the first version it also marks
// the storage nodes as in sync, since no data exists yet.
func (d document) layoutDelta(v *layout.Version, stamp hlc.Stamp) document {
	delta := document{Layouts: d.SuccessorDelta(v, stamp)}

	// Parameters that have risen again must not fall by themselves when a node is next staged for removal, or lost.
	staged := d.Staged.Params.Value
	if _, desired := d.effectiveStaged().DesiredRoles(d.Layout); staged != desired && desired == v.Params &&
		staged.WantedReplicas+staged.WantedRegions > 0 {
		delta.Staged = delta.Staged.WithParams(stamp, desired)
	}
	if delta.NewestNumber() == 1 {
		for _, id := range v.StorageNodes() {
			s := d.progressOf(id)
			delta.Members = delta.Members.Join(progressDelta(id, s.WithSynced(1)).Members)
		}
	}
	return delta
}

// checkSuccessor returns an error if v is invalid, does not follow the live version, or has roles and
// parameters that are neither the staged nor the live ones. Lost and removed nodes count as having no role.
func (d document) checkSuccessor(v *layout.Version) error {
	if err := v.Validate(); err != nil {
		return fmt.Errorf("%w: %w", ErrUnsuitable, err)
	}
	var parent layout.Hash
	if d.Layout != nil {
		parent = d.Layout.Hash()
	}
	if v.Number != d.NewestNumber()+1 || v.Parent != parent {
		return fmt.Errorf("version %d does not follow version %d, which is live: %w", v.Number, d.NewestNumber(),
			ErrChanged)
	}

	roles, params := d.effectiveStaged().DesiredRoles(d.Layout)
	if v.Params == params && len(layout.DiffRoles(roles, v.Roles)) == 0 {
		return nil
	}
	if d.Layout != nil && v.Params == d.Layout.Params {
		remaining := d.remainingRoles()
		if len(layout.DiffRoles(remaining, v.Roles)) == 0 {
			return nil
		}
		if len(layout.DiffRoles(d.Layout.Roles, v.Roles)) == 0 {
			return fmt.Errorf("%w: version %d gives a role to a lost or removed node: run granary layout apply first",
				ErrUnsuitable, v.Number)
		}
	}
	return fmt.Errorf("version %d was computed from different staged changes: %w", v.Number, ErrChanged)
}

// remainingRoles returns the roles of the live layout, excluding lost and removed nodes.
func (d document) remainingRoles() []layout.Role {
	return slices.DeleteFunc(slices.Clone(d.Layout.Roles),
		func(r layout.Role) bool { return d.progressOf(r.Node).Lost })
}

// layoutUsesRemovedNode reports whether the newest layout assigns partitions to a removed node.
func (d document) layoutUsesRemovedNode() bool {
	return d.Layout != nil && slices.ContainsFunc(d.Layout.StorageNodes(), d.isRemoved)
}

// reassignRemovedNodes applies the live layout without the lost and removed nodes, if it assigns partitions to a
// removed one. Other staged changes remain staged. It returns the number of the newest version.
//
// Errors: ErrUnsuitable if too few nodes remain; otherwise as for ApplyStaged.
func (l *LayoutChanger) reassignRemovedNodes(ctx context.Context) (uint64, error) {
	doc := l.docs.current()
	switch {
	case !doc.layoutUsesRemovedNode():
		return doc.NewestNumber(), nil
	case doc.Migrating():
		return doc.NewestNumber(), fmt.Errorf("%w: version %d is not retired", ErrMigrating, doc.Before.Number)
	}
	v, err := layout.Assign(doc.remainingRoles(), doc.Layout.Params, doc.Layout)
	if err != nil {
		return doc.NewestNumber(), fmt.Errorf("%w: %w", ErrUnsuitable, err)
	}
	return l.applyVersion(ctx, v)
}

// maybeReassignRemovedNodes calls reassignRemovedNodes in the background if RemoveNow could not, because a
// migration was running or the operator's node stopped.
func (l *LayoutChanger) maybeReassignRemovedNodes(doc document) {
	now := l.env.Now()
	if !doc.layoutUsesRemovedNode() || doc.Migrating() || now < l.nextAutoApply || !l.isFirstStorageNode(doc) {
		return
	}

	l.nextAutoApply = now + autoApplyInterval
	l.group.Go("replace copies of removed nodes", func(ctx context.Context) error {
		if number, err := l.reassignRemovedNodes(ctx); err != nil {
			l.env.Debug("the replicas of removed nodes are not reassigned yet", "err", err)
		} else {
			l.env.Info("applied a new layout that reassigns the replicas of removed nodes", "version", number)
		}
		return nil
	})
}

// isFirstStorageNode reports whether this is the first reachable storage node, which finishes operators' changes.
// If all are lost, the nodes that have a staged role take their place.
func (l *LayoutChanger) isFirstStorageNode(doc document) bool {
	nodes := doc.Layout.StorageNodes()
	if !slices.ContainsFunc(doc.remainingRoles(), layout.Role.IsStorageNode) {
		roles, _ := doc.effectiveStaged().DesiredRoles(doc.Layout)
		for _, r := range roles {
			nodes = append(slices.Clip(nodes), r.Node)
		}
	}
	first := slices.IndexFunc(nodes, func(id rt.NodeID) bool { return !doc.progressOf(id).Lost && l.isReachable(id) })
	return first >= 0 && nodes[first] == l.env.Self()
}
