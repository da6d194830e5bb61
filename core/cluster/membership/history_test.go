package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	simnet "granary/sim/net"
)

// TestHistoryIsBounded checks that the history keeps the newest PastMax versions, identically on every node
// and across restarts, and that their roles can be staged again. For an older version, the error lists the
// available ones.
func TestHistoryIsBounded(t *testing.T) {
	w := newTestCluster(t, 21, 3)
	w.form(3)
	second := w.machines[1]
	role := second.role()
	role.Node = simnet.NodeIDOf(second.id)
	const most = migration.PastMax
	const last = most + 3
	for n := uint64(2); n <= last; n++ {
		role.Capacity = n << 40
		w.must(second, func(ctx context.Context, c *Cluster) error {
			if err := c.LayoutChanger().StageRole(ctx, role); err != nil {
				return err
			}
			_, err := c.LayoutChanger().ApplyStaged(ctx)
			return err
		})
		w.within(time.Minute, func() bool { return w.agree(3) })
	}
	second.env.Kill()
	w.boot(second)
	for _, m := range w.machines {
		list := m.c.LayoutHistory()
		if len(list) != most || list[0].Number != last-most+1 || list[most-1].Number != last {
			t.Fatalf("%v: %d versions", m, len(list))
		}
		byStamp := func(a, b migration.PastVersion) int { return cmp.Compare(a.Made, b.Made) }
		if !slices.IsSortedFunc(list, byStamp) {
			t.Errorf("%v: the stamps are not in order", m)
		}
	}
	oldest := uint64(last - most + 1)
	w.must(second, func(ctx context.Context, c *Cluster) error { return c.LayoutChanger().StageRevert(ctx, oldest) })
	pending := second.c.Status().Pending
	if len(pending) != 1 || pending[0].Node != role.Node || pending[0].To.Capacity != oldest<<40 {
		t.Errorf("pending %+v", pending)
	}
	err := w.on(second, func(ctx context.Context, c *Cluster) error {
		return c.LayoutChanger().StageRevert(ctx, oldest-1)
	})
	if want := fmt.Sprintf("it has %d to %d", oldest, last); !errors.Is(err, migration.ErrNoVersion) ||
		!strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

// TestRevertSkipsRemovedNodes checks that StageRevert gives no role to a removed node.
func TestRevertSkipsRemovedNodes(t *testing.T) {
	w := newTestCluster(t, 23, 4)
	w.form(3)
	founder, extra := w.machines[0], w.machines[3]
	w.join(extra, extra.gateway())
	apply := func(ctx context.Context, c *Cluster) error { _, err := c.LayoutChanger().ApplyStaged(ctx); return err }
	w.must(founder, apply)
	w.within(time.Minute, func() bool { return w.agree(4) })
	w.must(founder, func(ctx context.Context, c *Cluster) error {
		return c.Remover().RemoveEmptyMember(ctx, simnet.NodeIDOf(extra.id))
	})
	w.must(founder, apply)
	w.within(time.Minute, func() bool { return w.agree(3) })
	w.must(founder, func(ctx context.Context, c *Cluster) error { return c.LayoutChanger().StageRevert(ctx, 2) })
	if s := founder.c.Status(); s.Layout.Number != 3 || len(s.Pending) != 0 {
		t.Errorf("version %d, pending %+v", s.Layout.Number, s.Pending)
	}
}

// TestApplyVersion checks that a precomputed version is applied if it has the staged or the live roles, and
// is rejected if it is invalid, has other roles or does not follow the live version.
func TestApplyVersion(t *testing.T) {
	w := newTestCluster(t, 24, 4)
	w.form(3)
	w.join(w.machines[3], w.machines[3].role())
	w.within(time.Minute, func() bool { return w.agree(4) })
	second := w.machines[1]
	adopt := func(v *layout.Version) error {
		return w.on(second, func(ctx context.Context, c *Cluster) error {
			return c.LayoutChanger().ApplyVersion(ctx, v)
		})
	}
	live := second.c.Status().Layout
	again, err := layout.Assign(live.Roles, live.Params, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := adopt(again); !errors.Is(err, ErrChanged) {
		t.Errorf("a version that does not follow the live one: %v", err)
	}
	again.Number, again.Parent = 2, live.Hash()
	damaged := *again
	damaged.Table = slices.Clone(again.Table)
	damaged.Table[1] = damaged.Table[0]
	if err := adopt(&damaged); !errors.Is(err, ErrUnsuitable) {
		t.Errorf("a damaged version: %v", err)
	}
	fewer := live.Params
	fewer.Replicas = 2
	other, err := layout.Assign(live.Roles, fewer, live)
	if err != nil {
		t.Fatal(err)
	}
	if err := adopt(other); !errors.Is(err, ErrChanged) {
		t.Errorf("parameters that are neither staged nor live: %v", err)
	}
	if err := adopt(again); err != nil {
		t.Fatal(err)
	}
	w.within(time.Minute, func() bool { return w.agree(4) })
	if s := second.c.Status(); s.Layout.Number != 2 || len(s.Pending) != 1 {
		t.Errorf("version %d, pending %v: want the staged role to stay", s.Layout.Number, s.Pending)
	}
	outsider := newTestCluster(t, 25, 1).machines[0]
	if err := outsider.c.LayoutChanger().ApplyVersion(context.Background(), again); !errors.Is(err, ErrNoCluster) {
		t.Errorf("without a cluster: %v", err)
	}
}

// TestStagingRefuses checks that an invalid change is rejected with the reason.
func TestStagingRefuses(t *testing.T) {
	w := newTestCluster(t, 26, 4)
	alone := w.machines[3]
	for what, f := range map[string]func(context.Context, *Cluster) error{
		"parameters": func(ctx context.Context, c *Cluster) error {
			return c.LayoutChanger().StageParams(ctx, func(*layout.Params) {})
		},
		"revert": func(ctx context.Context, c *Cluster) error { return c.LayoutChanger().StageRevert(ctx, 0) },
		"sync":   func(ctx context.Context, c *Cluster) error { return c.SyncWithVoters(ctx) },
	} {
		if err := w.on(alone, f); !errors.Is(err, ErrNoCluster) {
			t.Errorf("%s without a cluster: %v", what, err)
		}
	}
	w.found(3, 0)
	founder := w.machines[0]
	err := w.on(founder, func(ctx context.Context, c *Cluster) error { return c.LayoutChanger().StageRevert(ctx, 0) })
	if !errors.Is(err, ErrNoLayout) {
		t.Errorf("revert before the first layout: %v", err)
	}
	err = w.on(founder, func(ctx context.Context, c *Cluster) error {
		return c.LayoutChanger().StageParams(ctx, func(p *layout.Params) { p.Partitions = 100 })
	})
	if !errors.Is(err, ErrUnsuitable) || !strings.Contains(err.Error(), "a power of two") {
		t.Errorf("100 partitions: %v", err)
	}
	err = w.on(founder, func(ctx context.Context, c *Cluster) error {
		return c.LayoutChanger().StageRoleRemoval(ctx, simnet.NodeIDOf(alone.id))
	})
	if !errors.Is(err, ErrNotMember) {
		t.Errorf("retire of a node that is no member: %v", err)
	}
}
