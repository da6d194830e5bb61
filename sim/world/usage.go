package world

import (
	"context"
	"time"

	"granary/core/node"
	"granary/sim/check"
)

// BucketUsage returns a bucket's usage as reported by the first machine. It runs the simulation until the result is
// available.
func (w *World) BucketUsage(name string) (usage check.UsageCounts, err error) {
	err = w.Do(time.Minute, func(ctx context.Context) error {
		return w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			b, err := n.Buckets().ByName(ctx, name)
			if err != nil {
				return err
			}
			u, err := n.Objects().Usage(ctx, b.ID)
			usage = check.UsageCounts{Objects: u.Objects, Versions: u.Versions, Bytes: u.Bytes, Uploads: u.Uploads}
			return err
		})
	})
	return usage, err
}
