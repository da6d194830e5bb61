package datadir

import (
	"context"
	"os"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/node"
	"granary/prod/internal/storage/datadir/provision"
)

// nodePair is a cluster of two nodes, of which a is the one to be recovered.
type nodePair struct {
	*testing.T
	ctx  context.Context
	a, b *testNode
}

var roleOfA = layout.Role{Zone: "a", Capacity: 1 << 40}

func startNodePair(t *testing.T, replicas int) *nodePair {
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitMax)
	t.Cleanup(cancel)
	p := &nodePair{T: t, ctx: ctx, a: startUnjoined(t), b: startUnjoined(t)}

	params := layout.DefaultParams()
	params.Replicas = replicas
	mustSucceed(t, p.a.node.Cluster().Joiner().Bootstrap(ctx, params, roleOfA))
	if replicas == 1 {
		mustSucceed(t, provision.CreateCluster(ctx, p.a.node.Cluster(), roleOfA))
	}
	p.join(p.b, p.a, layout.Role{Zone: "b", Capacity: 1 << 40})
	p.awaitSync()
	return p
}

func (p *nodePair) join(joiner, member *testNode, role layout.Role) {
	token, err := member.node.Cluster().Inviter().NewJoinToken(p.ctx)
	mustSucceed(p.T, err, joiner.node.Cluster().Joiner().JoinWith(p.ctx, token, role))
}

// readSummary uses the recorder of a running node, whose own loop uses it too.
func (d *testNode) readSummary() (node.StoreSummary, error) {
	d.watchMu.Lock()
	defer d.watchMu.Unlock()
	_, summary, err := d.recorder.readState()
	return summary, err
}

// awaitSync waits until the store of a is in sync, and its hold has taken that into account.
func (p *nodePair) awaitSync() {
	for {
		summary, err := p.a.readSummary()
		mustSucceed(p.T, err, p.a.watchStore())
		if summary.InSync {
			return
		}
		mustSucceed(p.T, p.a.env.Sleep(p.ctx, 10*time.Millisecond))
	}
}

func (p *nodePair) snapshotAndStop() (name string) {
	name, err := p.a.takeSnapshot(p.ctx)
	mustSucceed(p.T, err, p.a.StopWithShortTimeout())
	return name
}

func (p *nodePair) restoreAndStart(name string) {
	_, err := runRestore(p.ctx, p.a.opts.Config, name)
	mustSucceed(p.T, err)
	p.a = start(p.T, p.a.opts)
}

func (p *nodePair) resetAndStart() {
	_, err := runReset(p.ctx, p.a.opts.Config, true)
	mustSucceed(p.T, err)
	p.a = start(p.T, p.a.opts)
}

// runAsSingleNode makes a the only node of another cluster, and leaves it stopped and without a hold.
func (p *nodePair) runAsSingleNode() {
	p.resetAndStart()
	mustSucceed(p.T, provision.CreateCluster(p.ctx, p.a.node.Cluster(), roleOfA), p.a.watchStore(),
		p.a.StopWithShortTimeout(), loadHold(p.a.opts.Config.Data).release())
}

// A hold ends by itself only if the replicas with which the node gets in sync had the data that it has lost.
func TestHoldEndsOnlyIfReplicasHadTheData(t *testing.T) {
	for name, c := range map[string]struct {
		replicas int
		recovery func(*nodePair)
		wantHold bool
	}{
		"restore of a replica": {2, func(p *nodePair) { p.restoreAndStart(p.snapshotAndStop()) }, false},
		"restore before the second replica has its copy": {1, func(p *nodePair) {
			cluster := p.a.node.Cluster()
			mustSucceed(p.T, p.b.StopWithShortTimeout(),
				cluster.LayoutChanger().StageParams(p.ctx, func(params *layout.Params) { params.Replicas = 2 }))
			_, err := cluster.LayoutChanger().ApplyStaged(p.ctx)
			mustSucceed(p.T, err)
			p.restoreAndStart(p.snapshotAndStop())

			// b restarts on another port, and would record its new address only in the background.
			p.b = start(p.T, p.b.opts)
			mustSucceed(p.T, p.b.node.Cluster().AnnounceSelf(p.ctx))
			addr, _ := p.b.node.Cluster().MemberAddr(p.b.env.Self())
			_, err = p.a.node.Cluster().Joiner().ConnectAt(p.ctx, p.b.env.Self(), addr)
			mustSucceed(p.T, err)
		}, true},
		"restore into a former cluster": {2, func(p *nodePair) {
			name := p.snapshotAndStop()
			p.runAsSingleNode()
			p.restoreAndStart(name)
		}, true},
		"return to a former cluster after the loss of the store": {2, func(p *nodePair) {
			p.snapshotAndStop()
			p.runAsSingleNode()
			mustSucceed(p.T, os.Remove(p.a.dir.filePath(metadataName)))
			p.resetAndStart()
			p.join(p.a, p.b, roleOfA)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // a restored replica is idle for many seconds before it gets in sync
			p := startNodePair(t, c.replicas)
			c.recovery(p)
			p.awaitSync()
			if isHeld := loadHold(p.a.opts.Config.Data).isActive(); isHeld != c.wantHold {
				t.Errorf("held: %v, want %v", isHeld, c.wantHold)
			}
		})
	}
}
