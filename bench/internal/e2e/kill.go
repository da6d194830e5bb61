package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/crash"
)

// The timing of the kill scenario.
const (
	nodeDowntime = time.Second
	killPause    = 2 * time.Second
	// stallMax bounds the time without a successful read or write while one of three nodes is down or starts.
	stallMax       = 5 * time.Second
	freezeDuration = 5 * time.Second
	operationPause = 5 * time.Millisecond
)

// runKillScenario kills the nodes of a cluster one after the other under load, and then freezes one.
func runKillScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Three nodes in three zones, of which one is killed, %d times", s.kills)
	opts := cluster.Options{Binary: s.binary, Folder: filepath.Join(s.folder, "kill")}
	var c *cluster.Cluster
	var l *crash.Load
	if !s.runStep("three nodes serve", func() (err error) {
		if c, err = cluster.StartThreeNodes(ctx, opts); err == nil {
			l, err = crash.NewLoad(ctx, c, s.seed, operationPause)
		}
		return err
	}) {
		return
	}
	defer c.Close()
	stop := l.Start(ctx)
	defer stop()
	s.runStep(fmt.Sprintf("%d kills under load: the other nodes keep serving, and granary check finds no errors",
		s.kills),
		func() error {
			for i := range s.kills {
				if err := killAndCheckStall(ctx, s, l, i%len(c.Nodes)); err != nil {
					return err
				}
			}
			return nil
		})
	s.runStep(fmt.Sprintf("a node is frozen for %v: the others keep serving", freezeDuration), func() error {
		return freezeAndCheckLatency(ctx, s, l)
	})
	stop()
	s.printNote("%s", l.Summary())
	s.runStep("no operation through a live node failed", func() error {
		if n, first := l.Failures(); n > 0 {
			return fmt.Errorf("%d failed, the first: %w", n, first)
		}
		return nil
	})
	s.runStep("every object can be read through every node: nothing is lost, changed or stale",
		func() error { return l.Verify(ctx) })
	s.runStep("SIGTERM ends all three cleanly", func() error { return c.Stop(ctx) })
}

func killAndCheckStall(ctx context.Context, s *testEnv, l *crash.Load, node int) error {
	d, err := l.KillAndRestart(ctx, crash.KillPlan{Node: node, DownFor: nodeDowntime, UpFor: killPause})
	if err != nil {
		return err
	}
	s.printNote("%s killed: checked in %.2f s, ready again %.2f s after its start; longest time without a read"+
		" %.2f s, without a write %.2f s", d.Node, d.Check.Seconds(), d.Ready.Seconds(), d.ReadStall.Seconds(),
		d.WriteStall.Seconds())
	if max(d.ReadStall, d.WriteStall) > stallMax {
		return fmt.Errorf("no read for %v or no write for %v, want less than %v", d.ReadStall, d.WriteStall, stallMax)
	}
	return nil
}

// freezeAndCheckLatency suspends one node with SIGSTOP and checks that no operation through another node
// takes longer than stallMax.
func freezeAndCheckLatency(ctx context.Context, s *testEnv, l *crash.Load) error {
	before, meanwhile, err := l.FreezeNode(ctx, 1, freezeDuration)
	if err != nil {
		return err
	}
	s.printNote("before: %v", before)
	s.printNote("meanwhile: %v", meanwhile)
	if meanwhile.Max > stallMax {
		return fmt.Errorf("an operation through another node took %v, want less than %v", meanwhile.Max, stallMax)
	}
	return nil
}
