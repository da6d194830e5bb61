package hostile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/bench/cluster"
)

// peers compares how soon a member is back with and without strangers at the ports of peers.
func (b *bench) peers(ctx context.Context) (err error) {
	c, err := cluster.Three(ctx, b.options("peers"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := c.WaitReady(ctx); err != nil {
		return err
	}
	usual, err := b.restart(ctx, c)
	if err != nil {
		return err
	}
	b.member(0, usual, 0)
	strangers := make([]*client, b.hostile/2)
	for i := range strangers {
		strangers[i] = &client{behavior: silent, fd: -1}
		if err := strangers[i].aim(c.Nodes[i%len(c.Nodes)].Peers); err != nil {
			return err
		}
	}
	crowd := gather(ctx, hostileAddress, strangers)
	defer crowd.disperse()
	select {
	case <-time.After(b.settle):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	beside, err := b.restart(ctx, c)
	b.member(len(strangers), beside, crowd.disperse())
	b.bound(err == nil, "among strangers: %w", err)
	if err == nil {
		was, is := slices.Max(usual), slices.Max(beside)
		b.bound(is <= slowdownMax*was, "a member is back after %v among strangers, %v without them",
			is.Round(time.Millisecond), was.Round(time.Millisecond))
	}
	return ctx.Err()
}

// restart restarts the last node, and returns how long it took each time until all nodes were connected.
func (b *bench) restart(ctx context.Context, c *cluster.Cluster) (took []time.Duration, err error) {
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

// member adds a line to the table.
func (b *bench) member(strangers int, took []time.Duration, held int) {
	line := []string{fmt.Sprint(strangers), "never", "never", fmt.Sprint(held)}
	if len(took) == b.restarts {
		line[1] = fmt.Sprintf("%.1f", slices.Min(took).Seconds())
		line[2] = fmt.Sprintf("%.1f", slices.Max(took).Seconds())
	}
	b.members = append(b.members, line)
	fmt.Println(line)
}
