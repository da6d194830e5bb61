package e2e

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/slow"
)

// checkStalledClients checks that fast clients make progress while others are stalled in the middle of
// uploads and downloads.
func checkStalledClients(ctx context.Context, c *cluster.Cluster) error {
	for _, kind := range []slow.TrafficPattern{slow.Uploads, slow.Downloads} {
		crowd, err := slow.StartClients(ctx, c, kind, 100, 0)
		if err != nil {
			return err
		}
		defer crowd.Close()
	}
	puts, gets, err := slow.RunFastClients(ctx, c, 4, 3*time.Second, 0, 1<<40)
	if err = errors.Join(append(append(puts.Failed, gets.Failed...), err)...); err != nil {
		return err
	}
	if len(puts.Latencies) == 0 || len(gets.Latencies) == 0 {
		return fmt.Errorf("%d uploads and %d downloads ended", len(puts.Latencies), len(gets.Latencies))
	}
	return nil
}
