package world

import (
	"context"
	"errors"
	"testing"

	"granary/core/cluster/membership"
	"granary/core/layout"
)

// TestErasureCodeNeedsFeatureLevel checks that no code is staged while a member might ignore it.
func TestErasureCodeNeedsFeatureLevel(t *testing.T) {
	w := newUnjoinedMachines(t, 1, 3, membership.BuildInfo{Level: membership.LevelErasureCoding - 1})
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}
	w.runAsClient(t, func(ctx context.Context) error {
		return w.WithCluster(ctx, w.Machines[0], func(ctx context.Context, c *membership.Cluster) error {
			err := c.StageParams(ctx, func(p *layout.Params) { p.Data = 2 })
			if !errors.Is(err, membership.ErrUpgradeUnfinished) {
				t.Errorf("staging a code: %v, want ErrUpgradeUnfinished", err)
			}
			return nil
		})
	})
}
