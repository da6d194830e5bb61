package hostile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
)

// measurePeerPort compares a member's restart time with and without unauthenticated connections to the peer
// ports.
func (b *benchmark) measurePeerPort(ctx context.Context) (err error) {
	c, err := cluster.StartThreeNodes(ctx, b.clusterOptions("peers"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := c.WaitReady(ctx); err != nil {
		return err
	}
	usual, err := b.timeRestarts(ctx, c)
	if err != nil {
		return err
	}
	b.addRestartRow(0, usual, 0)
	strangers := make([]*hostileClient, b.hostile/2)
	for i := range strangers {
		strangers[i] = &hostileClient{behavior: silent, fd: -1}
		if err := strangers[i].setTarget(c.Nodes[i%len(c.Nodes)].Peers); err != nil {
			return err
		}
	}
	crowd := startHostileGroup(ctx, hostileAddress, strangers)
	defer crowd.disconnect()
	if err := harness.Sleep(ctx, b.settle); err != nil {
		return err
	}
	beside, err := b.timeRestarts(ctx, c)
	b.addRestartRow(len(strangers), beside, crowd.disconnect())
	b.recordViolationUnless(err == nil, "among strangers: %w", err)
	if err == nil {
		was, is := slices.Max(usual), slices.Max(beside)
		b.recordViolationUnless(is <= slowdownMax*was, "a member is back after %v among strangers, %v without them",
			is.Round(time.Millisecond), was.Round(time.Millisecond))
	}
	return ctx.Err()
}

// timeRestarts restarts the last node repeatedly, and returns the time until all nodes were connected after
// each restart.
func (b *benchmark) timeRestarts(ctx context.Context, c *cluster.Cluster) (took []time.Duration, err error) {
	last := c.Nodes[len(c.Nodes)-1]
	for range b.restarts {
		if err := last.Stop(ctx); err != nil {
			return took, err
		}
		began := time.Now()
		if _, err := last.Restart(ctx); err != nil {
			return took, err
		}
		if err := c.WaitConnected(ctx); err != nil {
			return took, err
		}
		took = append(took, time.Since(began))
	}
	return took, nil
}

// addRestartRow adds a row to the table of restart times.
func (b *benchmark) addRestartRow(strangers int, took []time.Duration, held int) {
	line := []string{fmt.Sprint(strangers), "never", "never", fmt.Sprint(held)}
	if len(took) == b.restarts {
		line[1] = fmt.Sprintf("%.1f", slices.Min(took).Seconds())
		line[2] = fmt.Sprintf("%.1f", slices.Max(took).Seconds())
	}
	b.restartRows = append(b.restartRows, line)
	fmt.Println(line)
}
