package e2e

import (
	"testing"
	"time"

	"granary/bench/internal/crash"
	"granary/bench/internal/proctest"
)

// TestKill kills the nodes of a cluster one after the other under load, and then freezes one. The others must keep
// serving, granary check must find no errors, and no object may be lost, changed or stale.
func TestKill(test *testing.T) {
	const (
		kills          = 20
		operationPause = 5 * time.Millisecond
		freezeDuration = 5 * time.Second
		// stallMax bounds the time without a successful read or write while one of three nodes is down or starts.
		stallMax = 5 * time.Second
	)
	t := proctest.StartParallel(test)
	ctx := t.Context()
	c := t.StartThreeNodes(t.Options())
	load := t.Get(crash.NewLoad(ctx, c, t.Seed, operationPause))
	stop := load.Start(ctx)
	defer stop()

	for i := range kills {
		plan := crash.KillPlan{Node: i % len(c.Nodes), DownFor: time.Second, UpFor: 2 * time.Second}
		d := t.Get(load.KillAndRestart(ctx, plan))
		t.Logf("%s killed: checked in %.2f s, ready again %.2f s after its start; longest time without a read"+
			" %.2f s, without a write %.2f s", d.Node, d.Check.Seconds(), d.Ready.Seconds(), d.ReadStall.Seconds(),
			d.WriteStall.Seconds())
		if max(d.ReadStall, d.WriteStall) > stallMax {
			t.Errorf("no read for %v or no write for %v, want less than %v", d.ReadStall, d.WriteStall, stallMax)
		}
	}

	before, meanwhile, err := load.FreezeNode(ctx, 1, freezeDuration)
	t.Must(err)
	t.Logf("a node is frozen for %v: before, %v; meanwhile, %v", freezeDuration, before, meanwhile)
	if meanwhile.Max > stallMax {
		t.Errorf("an operation through another node took %v, want less than %v", meanwhile.Max, stallMax)
	}

	stop()
	t.Log(load.Summary())
	t.Check(load.CheckFailures())
	t.Check(load.Verify(ctx))
	t.Must(c.Stop(ctx))
}
