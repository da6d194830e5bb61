package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
)

// decideTimeout is the timeout for reaching consensus on a layout version.
const decideTimeout = 15 * time.Second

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

// runPeriodicTasks performs the maintenance of each gossip round. It expires join tokens, disconnects removed
// members, updates this node's migration progress, and completes a layout decision that its proposer
// abandoned. On the founder, it applies the first layout once enough nodes have joined.
func (c *Cluster) runPeriodicTasks(ctx context.Context) {
	if err := c.verifyStoreIfConfirmed(ctx); err != nil && ctx.Err() == nil {
		c.env.Warn("the store could not be marked as verified", "err", err)
	}
	c.expireTokens(ctx)
	c.disconnectRemoved()
	if err := c.AnnounceSelf(ctx); err != nil && ctx.Err() == nil {
		c.env.Warn("this node's address could not be announced", "err", err)
	}

	c.updateMigrationProgress(ctx)
	c.startWriteFenceRecovery()
	doc, _ := c.snapshot()
	c.finishAbandonedLayoutDecision(doc)
	c.maybeReassignRemovedNodes(doc)
	c.maybeGrowToThreeReplicas(doc)
	if len(doc.ID) == 0 || doc.Founder != c.env.Self() || doc.Layout != nil || doc.firstLayoutBlocker() != "" {
		return
	}
	if number, err := c.applyVersion(ctx, nil); err == nil {
		c.env.Info("first layout applied", "version", number)
	} else if ctx.Err() == nil {
		c.env.Warn("the first layout could not be applied", "err", err)
	}
}

// NotReadyReason explains to an operator why the node cannot serve requests: the cluster has no layout yet,
// or this node was removed. It returns an empty string if neither applies.
func (c *Cluster) NotReadyReason() string {
	doc, _ := c.snapshot()
	if doc.isRemoved(c.env.Self()) {
		return "this node was removed from its cluster permanently: shut it down; to reuse the machine, run " +
			"granary join with an empty data directory"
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
	storing, zones := 0, map[layout.ZoneName]bool{}
	for _, r := range roles {
		if r.IsStorageNode() {
			storing++
			zones[r.Zone] = true
		}
	}

	switch {
	case storing < params.Replicas:
		return fmt.Sprintf("%s needed: %d of %d storage nodes have joined",
			pluralize(params.Replicas-storing, "more node"), storing, params.Replicas)
	case len(zones) < params.MinZones:
		return fmt.Sprintf("%s needed: the storage nodes are in %d of %d zones; if one was given the wrong zone, "+
			"run granary layout assign NODE --zone ZONE",
			pluralize(params.MinZones-len(zones), "more zone"), len(zones), params.MinZones)
	}
	return ""
}

func pluralize(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// ApplyStaged creates a new layout version from the staged changes and returns its number. If no changes are
// staged, it returns the number of the current version. Data then migrates in the background while reads and
// writes continue; see DESIGN.md.
//
// Errors: ErrNoCluster; ErrNotReady and ErrUnsuitable, with the reason; ErrMigrating; ErrChanged if a
// different version was chosen; errors from Consensus. After an error with an unknown outcome, the
// version may already be chosen, or may be chosen later.
func (c *Cluster) ApplyStaged(ctx context.Context) (number uint64, err error) {
	if err := c.SyncWithVoters(ctx); err != nil {
		return 0, err
	}
	return c.applyVersion(ctx, nil)
}

// ApplyVersion applies a version that was computed in advance, so that an operator could review it. v must be
// the successor of the live version, and must have either the staged roles and parameters or, for a
// rebalance, those of the live version. ApplyVersion therefore never applies a change that was staged after v
// was computed. Calling SyncWithVoters before computing v makes a rejection unlikely.
//
// Errors: ErrChanged if v does not match the current state; otherwise as for ApplyStaged.
func (c *Cluster) ApplyVersion(ctx context.Context, v *layout.Version) error {
	if err := c.SyncWithVoters(ctx); err != nil {
		return err
	}
	_, err := c.applyVersion(ctx, v)
	return err
}

// applyVersion has the voters decide on the next layout version, installs it and returns its number. If
// version is nil, it is computed from the staged changes. It fails while a migration is running.
func (c *Cluster) applyVersion(ctx context.Context, version *layout.Version) (number uint64, err error) {
	if doc, _ := c.snapshot(); len(doc.ID) == 0 {
		return 0, ErrNoCluster
	}
	if err := c.applyMu.Lock(ctx); err != nil {
		return 0, err
	}
	defer c.applyMu.Unlock()

	// Read the document again, since another version may have been applied during the wait for the lock.
	doc, _ := c.snapshot()
	switch {
	case doc.Layout == nil && doc.firstLayoutBlocker() != "":
		return 0, fmt.Errorf("%w: %s", ErrNotReady, doc.firstLayoutBlocker())
	case doc.Layout == nil && doc.Founder != c.env.Self():
		// Without a layout there are no voters yet, so a single node must choose.
		return 0, fmt.Errorf("%w: the founder, %s, applies the first layout", ErrNotReady, c.Describe(doc.Founder))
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
	c.recomputeAndCompareLayout(version, doc.Layout)
	chosen, err := c.decideAndInstall(ctx, version)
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
func (c *Cluster) decideAndInstall(ctx context.Context, v *layout.Version) (*layout.Version, error) {
	chosen, err := c.decideVersion(ctx, v)
	if err != nil {
		return nil, err
	}
	return chosen, c.updateDocument(ctx, func(now document, stamp hlc.Stamp) (document, error) {
		return now.layoutDelta(chosen, stamp), nil
	})
}

// decideVersion proposes v to the voters of the live layout and returns the version they choose. The founder
// decides the first layout alone, since there are no voters yet.
func (c *Cluster) decideVersion(ctx context.Context, v *layout.Version) (*layout.Version, error) {
	if v.Number == 1 {
		return v, nil
	}
	ctx, cancel := c.endpoint.WithTimeout(ctx, decideTimeout)
	defer cancel()
	raw, err := v.Seal()
	if err != nil {
		return nil, err
	}
	decided, err := c.agreement.Decide(ctx, layoutRegisterKey(v.Number), raw)
	if err != nil {
		if c.LayoutNumber() >= v.Number || errors.Is(err, migration.ErrOldLayout) {
			return nil, fmt.Errorf("version %d was already chosen by other nodes: %w", v.Number, ErrChanged)
		}
		return nil, fmt.Errorf("choose layout version %d: %w", v.Number, err)
	}
	return layout.OpenVersion(decided)
}

// layoutDelta returns the document delta that installs a chosen version. For the first version it also marks
// the storage nodes as in sync, since no data exists yet.
func (d document) layoutDelta(v *layout.Version, stamp hlc.Stamp) document {
	delta := document{Layouts: d.SuccessorDelta(v, stamp)}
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
