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

// decideTimeout bounds the choice of a version.
const decideTimeout = 15 * time.Second

// Agreement decides one value for each key, for good. A *register.Registers over the voters of the live
// layout implements it.
type Agreement interface {
	// Decide returns the value that is decided for key: value, unless another one was decided before.
	Decide(ctx context.Context, key string, value []byte) ([]byte, error)
	// Accepted calls f for the keys that begin with prefix, in order, until f returns false. value is what
	// this node accepted last; it may be undecided.
	Accepted(prefix string, f func(key string, value []byte) bool) error
}

// runPeriodicTasks removes expired tokens, disconnects removed members, updates this node's progress, and
// finishes a layout choice that its proposer left behind. The founder applies the first layout once the
// cluster is complete.
func (c *Cluster) runPeriodicTasks(ctx context.Context) {
	c.expireTokens(ctx)
	c.disconnectRemoved()
	if err := c.Update(ctx); err != nil && ctx.Err() == nil {
		c.env.Warn("this node's address could not be announced", "err", err)
	}
	c.updateProgress(ctx)
	doc, _ := c.snapshot()
	c.finish(doc)
	c.repairInTurn(doc)
	c.growInTurn(doc)
	if len(doc.ID) == 0 || doc.Founder != c.env.Self() || doc.Layout != nil || doc.missing() != "" {
		return
	}
	if number, err := c.apply(ctx, nil); err == nil {
		c.env.Info("first layout applied", "version", number)
	} else if ctx.Err() == nil {
		c.env.Warn("the first layout could not be applied", "err", err)
	}
}

// Missing returns, in words, what the cluster lacks for its first layout, or that this node was removed. It
// is empty if neither is so.
func (c *Cluster) Missing() string {
	doc, _ := c.snapshot()
	if doc.removed(c.env.Self()) {
		return "this node was removed from its cluster for good: switch it off; the machine can join again " +
			"with an empty data folder, by granary join"
	}
	if doc.Layout != nil {
		return ""
	}
	if why := doc.missing(); why != "" {
		return why
	}
	return "the first layout is being computed"
}

// missing returns what the first layout lacks; empty if nothing.
func (d document) missing() string {
	if len(d.ID) == 0 {
		return "this node belongs to no cluster yet: run granary init or granary join"
	}
	roles, params := d.staged().Wanted(nil)
	storing, zones := 0, map[layout.ZoneName]bool{}
	for _, r := range roles {
		if r.Stores() {
			storing++
			zones[r.Zone] = true
		}
	}
	switch {
	case storing < params.Replicas:
		return fmt.Sprintf("%s needed: %d of %d storage nodes have joined",
			count(params.Replicas-storing, "more node"),
			storing, params.Replicas)
	case len(zones) < params.MinZones:
		return fmt.Sprintf("%s needed: the storage nodes are in %d of %d zones",
			count(params.MinZones-len(zones), "more zone"), len(zones), params.MinZones)
	}
	return ""
}

func count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// Apply makes a new layout version from the staged changes and returns its number. If nothing is staged, it
// returns the number of the present version. Data moves in the background then, while reads and writes go on;
// see DESIGN.md.
//
// Errors: ErrNoCluster; ErrNotReady and ErrUnsuitable with the reason; ErrUnsettled; ErrChanged if another
// change was chosen instead; those of the Agreement. After an error of unknown outcome the version may be
// chosen already, or soon.
func (c *Cluster) Apply(ctx context.Context) (number uint64, err error) {
	if err := c.Sync(ctx); err != nil {
		return 0, err
	}
	return c.apply(ctx, nil)
}

// Adopt applies a version that was computed before, so that a person could look at it. It must follow the
// live version, and have the roles and parameters that are staged. It may also have those of the live
// version, to place the same data again. So Adopt never applies a change that was staged after v was made. A
// Sync before v is made makes a refusal rare.
//
// Errors: ErrChanged if v does not follow from the present state; those of Apply.
func (c *Cluster) Adopt(ctx context.Context, v *layout.Version) error {
	if err := c.Sync(ctx); err != nil {
		return err
	}
	_, err := c.apply(ctx, v)
	return err
}

// apply does the work of Apply and Adopt. A nil version stands for the staged changes.
func (c *Cluster) apply(ctx context.Context, version *layout.Version) (number uint64, err error) {
	if doc, _ := c.snapshot(); len(doc.ID) == 0 {
		return 0, ErrNoCluster
	}
	if err := c.applying.Lock(ctx); err != nil {
		return 0, err
	}
	defer c.applying.Unlock()
	doc, _ := c.snapshot()
	switch {
	case doc.Layout == nil && doc.missing() != "":
		return 0, fmt.Errorf("%w: %s", ErrNotReady, doc.missing())
	case doc.Layout == nil && doc.Founder != c.env.Self():
		return 0, fmt.Errorf("%w: %s makes the first layout", ErrNotReady, c.Describe(doc.Founder))
	}
	if version == nil {
		if roles, params := doc.staged().Pending(doc.Layout); len(roles) == 0 && !params {
			return doc.Number(), nil
		}
		if version, err = doc.staged().Next(doc.Layout); err != nil {
			return 0, fmt.Errorf("%w: %w", ErrUnsuitable, err)
		}
	}
	if err := doc.fits(version); err != nil {
		return 0, err
	}
	if doc.Migrating() {
		return 0, fmt.Errorf("%w: version %d is not retired: see granary status", ErrUnsettled,
			doc.Before.Number)
	}
	c.verify(version, doc.Layout)
	chosen, err := c.makeLayout(ctx, version)
	if err != nil {
		return 0, err
	}
	if chosen.Hash() != version.Hash() {
		return chosen.Number, fmt.Errorf("another version %d was chosen: %w", chosen.Number, ErrChanged)
	}
	return chosen.Number, nil
}

// makeLayout proposes v as the version after the live one, and makes the chosen version the layout. It
// returns the chosen version, which may be another than v.
func (c *Cluster) makeLayout(ctx context.Context, v *layout.Version) (*layout.Version, error) {
	chosen, err := c.choose(ctx, v)
	if err != nil {
		return nil, err
	}
	return chosen, c.change(ctx, func(now document, stamp hlc.Stamp) (document, error) {
		return now.with(chosen, stamp), nil
	})
}

// choose lets the voters of the live layout decide the next version, and returns that. The founder alone
// decides the first layout, since no voters exist yet.
func (c *Cluster) choose(ctx context.Context, v *layout.Version) (*layout.Version, error) {
	if v.Number == 1 {
		return v, nil
	}
	ctx, cancel := c.env.WithTimeout(ctx, decideTimeout)
	defer cancel()
	raw, err := v.Seal()
	if err != nil {
		return nil, err
	}
	decided, err := c.agree.Decide(ctx, registerOf(v.Number), raw)
	if err != nil {
		if c.LayoutNumber() >= v.Number || errors.Is(err, migration.ErrOldLayout) {
			return nil, fmt.Errorf("version %d was chosen by others: %w", v.Number, ErrChanged)
		}
		return nil, fmt.Errorf("choose layout version %d: %w", v.Number, err)
	}
	return layout.OpenVersion(decided)
}

// with returns what a chosen version adds to the document. The stores of the first version are in sync with
// it at once, since no data exists yet.
func (d document) with(v *layout.Version, stamp hlc.Stamp) document {
	delta := document{Layouts: d.Next(v, stamp)}
	if delta.Number() == 1 {
		for _, id := range v.StorageNodes() {
			s := d.progressOf(id)
			delta.Members = delta.Members.Join(progressDelta(id, s.WithSynced(1)).Members)
		}
	}
	return delta
}

// fits refuses a version that is invalid, does not follow the live one, or has roles and parameters that are
// neither staged nor live. Removed nodes have no role.
func (d document) fits(v *layout.Version) error {
	if err := v.Validate(); err != nil {
		return fmt.Errorf("%w: %w", ErrUnsuitable, err)
	}
	var parent layout.Hash
	if d.Layout != nil {
		parent = d.Layout.Hash()
	}
	if v.Number != d.Number()+1 || v.Parent != parent {
		return fmt.Errorf("version %d does not follow version %d, which is live: %w", v.Number, d.Number(),
			ErrChanged)
	}
	roles, params := d.staged().Wanted(d.Layout)
	if v.Params == params && len(layout.Changes(roles, v.Roles)) == 0 {
		return nil
	}
	if d.Layout != nil && v.Params == d.Layout.Params && len(layout.Changes(d.remaining(), v.Roles)) == 0 {
		return nil
	}
	return fmt.Errorf("version %d was made from other staged changes: %w", v.Number, ErrChanged)
}
