//go:build linux

package clients

import (
	"context"
	"fmt"
	"time"

	"granary/bench/cluster"
	"granary/bench/harness"
)

// The time that a node stays down, and the time until the next one is killed.
const (
	deadFor  = 3 * time.Second
	aliveFor = 3 * time.Second
)

// startKillLoop kills and restarts the nodes in turn in the background. stop ends the loop with all nodes
// running, and returns the first error.
func startKillLoop(ctx context.Context, nodes []*cluster.Node) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() {
		for i := 0; ; i++ {
			if err := killOne(ctx, nodes[i%len(nodes)]); err != nil || ctx.Err() != nil {
				done <- err
				return
			}
		}
	}()
	return func() error { cancel(); return <-done }
}

// killOne kills and restarts a node. It restarts the node even if the context ends.
func killOne(ctx context.Context, n *cluster.Node) error {
	always := context.WithoutCancel(ctx)
	if err := n.Kill(always); err != nil {
		return err
	}
	harness.Sleep(ctx, deadFor)
	if _, err := n.Restart(always); err != nil {
		return fmt.Errorf("after a kill: %w", err)
	}
	harness.Sleep(ctx, aliveFor)
	return nil
}
