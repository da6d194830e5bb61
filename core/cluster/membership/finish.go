package membership

import (
	"bytes"
	"context"
	"fmt"

	"granary/core/layout"
)

// finishAfter is how long a version that this voter accepted may stay undecided before this node finishes the
// choice itself. A proposer that still runs tells the result sooner.
const finishAfter = 2 * decideTimeout

// registerOf returns the key of the register that decides a version.
func registerOf(version uint64) string { return fmt.Sprintf("layout/%d", version) }

// finish decides the next version, in the background, if this voter accepted one some time ago and never
// learned the result. Its proposer may have stopped after the choice; then no node would learn of the version
// before the next Apply. Only runGossip calls it.
func (c *Cluster) finish(doc document) {
	accepted := c.accepted(doc)
	switch now := c.env.Now(); {
	case accepted == nil:
		c.unheard = 0
	case c.unheard == 0:
		c.unheard = now
	case now-c.unheard >= finishAfter:
		c.unheard = now
		c.group.Go("cluster finish", func(ctx context.Context) error {
			version, err := c.makeLayout(ctx, accepted)
			if err != nil {
				c.env.Debug("a version that this node accepted is not decided yet", "err", err)
				return nil
			}
			c.env.Info("this node finished a layout choice that its proposer had left", "version",
				version.Number)
			return nil
		})
	}
}

// accepted returns the next version as this node accepted it last. It is nil if this node accepted none, or
// if a migration is still going on.
func (c *Cluster) accepted(doc document) (v *layout.Version) {
	if doc.Layout == nil || doc.Migrating() {
		return nil
	}
	var raw []byte
	register := registerOf(doc.Number() + 1)
	err := c.agree.Accepted(register, func(key string, value []byte) bool {
		if key == register {
			raw = bytes.Clone(value)
		}
		return key < register
	})
	if err == nil && raw != nil {
		v, err = layout.OpenVersion(raw)
	}
	if err != nil {
		c.env.Warn("the layout version that this node accepted cannot be read", "err", err)
	}
	return v
}
