package e2e

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/bench/cluster"
	"granary/bench/slow"
)

// besideStalled runs fast clients while others have stalled in the middle of uploads and downloads.
func besideStalled(ctx context.Context, c *cluster.Cluster) error {
	for _, kind := range []slow.Kind{slow.Uploads, slow.Downloads} {
		crowd, err := slow.Gather(ctx, c, kind, 100, 0)
		if err != nil {
			return err
		}
		defer crowd.Close()
	}
	puts, gets, err := slow.Quick(ctx, c, 4, 3*time.Second, 0, 1<<40)
	if err = errors.Join(append(append(puts.Failed, gets.Failed...), err)...); err != nil {
		return err
	}
	if len(puts.Took) == 0 || len(gets.Took) == 0 {
		return fmt.Errorf("%d uploads and %d downloads ended", len(puts.Took), len(gets.Took))
	}
	return nil
}
