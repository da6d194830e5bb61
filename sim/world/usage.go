package world

import (
	"context"
	"time"

	"granary/core/node"
	"granary/sim/check"
)

// Usage returns the usage of a bucket, as the first machine reports it. It runs the world meanwhile.
func (w *World) Usage(name string) (usage check.Counts, err error) {
	err = w.Do(time.Minute, func(ctx context.Context) error {
		return w.On(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			b, err := n.Buckets().ByName(ctx, name)
			if err != nil {
				return err
			}
			u, err := n.Objects().Usage(ctx, b.ID)
			usage = check.Counts{Objects: u.Objects, Versions: u.Versions, Bytes: u.Bytes, Uploads: u.Uploads}
			return err
		})
	})
	return usage, err
}
