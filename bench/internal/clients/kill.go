//go:build linux

package clients

import (
	"context"
	"fmt"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
)

// The time that a killed node stays down, and the pause between its restart and the next kill.
const (
	nodeDowntime = 3 * time.Second
	killPause    = 3 * time.Second
)

// startKillLoop kills and restarts the nodes in turn in the background. stop ends the loop with all nodes
// running, and returns the first error.
func startKillLoop(ctx context.Context, nodes []*cluster.Node) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() {
		for i := 0; ; i++ {
			if err := killAndRestart(ctx, nodes[i%len(nodes)]); err != nil || ctx.Err() != nil {
				done <- err
				return
			}
		}
	}()
	return func() error { cancel(); return <-done }
}

// killAndRestart kills and restarts a node. It restarts the node even if the context ends.
func killAndRestart(ctx context.Context, n *cluster.Node) error {
	always := context.WithoutCancel(ctx)
	if err := n.Kill(always); err != nil {
		return err
	}
	harness.Sleep(ctx, nodeDowntime)
	if _, err := n.Restart(always); err != nil {
		return fmt.Errorf("after a kill: %w", err)
	}
	harness.Sleep(ctx, killPause)
	return nil
}
