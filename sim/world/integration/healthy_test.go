package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/service/alert"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/store/block"
	blockrepair "granary/core/store/block/repair"
	"granary/core/store/table"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// withGateway returns a world with three replicas, and a client of a fourth node that stores nothing.
func withGateway(t *testing.T, mutants ...string) (*testWorld, *client) {
	t.Helper()
	o := world.DefaultOptions(1,
		netsim.UniformTopology("near", 4, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
	o.Gateways = []string{"d1"}
	o.PingInterval = 1500 * time.Millisecond
	o.GC = table.GCForRequestMax(table.RequestMax)
	w, c := withBucket(t, o, mutants...)
	return w, c.from(3)
}

// countWarningNodes returns the number of nodes whose status has a kind of warning, and is not healthy.
func (c *client) countWarningNodes(kind string) (n int) {
	c.t.Helper()
	for i := range c.w.Machines {
		s := answerOf[statusapi.Status](c.from(i), "GET", "/v1/status", "")
		warns := slices.ContainsFunc(s.Warnings, func(w health.Warning) bool { return w.Kind == kind })
		if warns && s.Health.State != diagnosis.Healthy {
			n++
		}
	}
	return n
}

func (c *client) expectWarningNodes(when, kind string, want int) {
	c.t.Helper()
	if got := c.countWarningNodes(kind); got != want {
		c.t.Fatalf("%s, %d nodes report %s, want %d", when, got, kind, want)
	}
}

// eraseContentRows removes all inline payloads and block lists from some machines, without leaving a trace.
func (c *client) eraseContentRows(machines []*world.Machine) {
	c.w.mustRun(c.t, time.Second) // the last replica is written after the response
	for _, m := range machines {
		c.eraseRowsAt(m, rowKeys(m, replica.Content))
	}
}

func (c *client) eraseRowsAt(m *world.Machine, keys [][]byte) {
	c.onNode(m, func(ctx context.Context, n *node.Node) error {
		return n.Tables().Store.KV().Update(ctx, func(w kv.Writer) error {
			for _, key := range keys {
				w.Delete(key)
			}
			return nil
		})
	})
}

// crashAndBootAll restarts all nodes, with a row scrub that is as slow as that of a large store.
func (c *client) crashAndBootAll() {
	for _, m := range c.w.Machines {
		c.w.Crash(m)
	}
	c.w.mustRun(c.t, time.Second)
	for _, m := range c.w.Machines {
		c.w.Boot(m)
		c.ok(c.w.Sched.RunUntil(time.Minute, func() bool { return !m.Down() }))
		m.Node.Jobs().Find(repair.ScrubJob).Pause()
	}
	c.w.mustRun(c.t, 20*time.Second)
}

// Each kind of loss reaches every status and the alerts within a minute, survives a restart, and ends with its object.
func TestLossReachesEveryStatus(t *testing.T) {
	for _, tc := range []struct {
		name, kind string
		lose       func(*client, block.Hash)
	}{
		{"file", "blocks-unavailable", func(c *client, h block.Hash) {
			for _, m := range c.w.Machines[:3] {
				c.onNode(m, func(ctx context.Context, n *node.Node) error {
					d := n.Health().Disk // the write to the same directory syncs the removal
					return errors.Join(d.Remove(ctx, h), d.Write(ctx, block.Hash{h[0]}, []byte{0}))
				})
			}
			c.expectFailure("BlockLost", "GET", "/photos/lost")
		}},
		{"row", "rows-lost", func(c *client, _ block.Hash) {
			c.toggleRows(c.w.Machines[:3], replica.Object, "lost")
			c.expectFailure("DataLost", "GET", "/photos/lost")
		}},
		{"block list, read", "objects-unreadable", func(c *client, _ block.Hash) {
			c.eraseContentRows(c.w.Machines)
			c.expectFailure("DataLost", "GET", "/photos/lost")
		}},
		{"block list, listed", "objects-unreadable", func(c *client, _ block.Hash) {
			c.eraseContentRows(c.w.Machines)
			c.expectLost("lost object /photos/lost")
		}},
		{"block list, scrubbed", "objects-unreadable", func(c *client, _ block.Hash) {
			c.eraseContentRows(c.w.Machines)
			c.w.StartScrubs()
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w, c := withGateway(t)
			alerted := false
			w.ReceiveAlert = func(_ context.Context, _ *world.Machine, _ string, m alert.Message) error {
				for _, a := range m.Alerts {
					alerted = alerted || a.Kind == tc.kind
				}
				return nil
			}
			answerOf[any](c, "PUT", "/v1/alerts/phone", `{"url":"`+alertURL+`"}`)
			h := c.store("lost", padding)
			w.mustRun(t, 20*time.Second)

			tc.lose(c, h)
			w.mustRun(t, time.Minute)
			c.expectWarningNodes("after the loss", tc.kind, 4)
			if !alerted {
				t.Error("no alert was sent")
			}

			c.crashAndBootAll()
			w.mustRun(t, 40*time.Second)
			c.expectWarningNodes("after a restart", tc.kind, 4)

			c.expect(204, "DELETE", "/photos/lost", nil)
			w.mustRun(t, 3*time.Minute)
			for i, m := range w.Machines {
				if s := answerOf[statusapi.Status](c.from(i), "GET", "/v1/status", ""); s.Health.Reasons != nil {
					t.Errorf("after the deletion, %s is %v: %v", m.Name, s.Health, s.Warnings)
				}
			}
		})
	}
}

// Content is not lost while a replica that may have it is absent.
func TestAbsentContentIsNoLoss(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("loss: a quorum without the content proves its loss") {
		w, c := withGateway(t, mutant)
		c.store("k", padding)
		c.eraseContentRows(w.Machines[:2])
		w.Crash(w.Machines[2])
		w.mustRun(t, 30*time.Second)
		w.Machines[0].Node.Tables().Repairer.StartScrub()
		c.expectFailure("ServiceUnavailable", "GET", "/photos/k")
		w.mustRun(t, time.Minute)
		if kinds := c.warningKinds(); slices.Contains(kinds, "objects-unreadable") != (mutant != "") {
			t.Errorf("mutant %q: warnings %q", mutant, kinds)
		}
	}
}

// The warning outlasts the objects that a node remembers if it has found more, and can be given up.
func TestMoreLostObjectsThanTracked(t *testing.T) {
	const count = 70
	w, c := withReplicas(t, 1)
	for i := range count {
		c.store(fmt.Sprint(i), 10)
	}
	c.eraseContentRows(w.Machines)
	for i := range count {
		c.expectFailure("DataLost", "GET", fmt.Sprint("/photos/", i))
	}
	w.mustRun(t, 5*time.Second)
	for i := range count - 1 {
		c.expect(204, "DELETE", fmt.Sprint("/photos/", i), nil)
	}
	c.crashAndBootAll()
	c.expectWarningNodes("with one object left", "objects-unreadable", 1)
	c.discardLost()
	c.expectWarningNodes("after giving it up", "objects-unreadable", 0)
}

// The row scrub finds more incomplete rows than a node remembers, and only the last of them is on no other replica.
func TestLossAmongManySuspects(t *testing.T) {
	w, c := withGateway(t)
	for i := range 70 {
		c.store(fmt.Sprint(i), 10)
	}
	c.eraseContentRows(w.Machines[:1])
	for _, m := range w.Machines[1:3] {
		c.eraseRowsAt(m, rowKeys(m, replica.Content)[69:])
	}
	w.Machines[0].Node.Tables().Repairer.StartScrub()
	w.mustRun(t, time.Minute)
	c.expectWarningNodes("after the scrub", "objects-unreadable", 4)
}

func TestLostBlockIsReportedWhileScrubIsPaused(t *testing.T) {
	w, c := withReplicas(t, 1)
	h, m := c.store("lost", padding), w.Machines[0]
	w.mustRun(t, 20*time.Second)
	m.Node.Jobs().Find(blockrepair.ScrubJob).Pause()
	c.onNode(m, func(ctx context.Context, n *node.Node) error { return n.Health().Disk.Remove(ctx, h) })
	c.expectFailure("BlockLost", "GET", "/photos/lost")
	w.mustRun(t, time.Minute)
	c.expectWarningNodes("after the read", "blocks-unavailable", 1)
}
