package world

import (
	"context"
	"time"

	"granary/core/node"
	"granary/core/object"
)

// Usage returns the usage of a bucket, as the first machine reports it. It runs the world meanwhile.
func (w *World) Usage(name string) (usage object.Usage, err error) {
	err = w.Do(time.Minute, func(ctx context.Context) error {
		return w.On(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			b, err := n.Buckets().ByName(ctx, name)
			if err == nil {
				usage, err = n.Objects().Usage(ctx, b.ID)
			}
			return err
		})
	})
	return usage, err
}
