package datadir

import (
	"errors"
	"os"
	"strings"
	"testing"

	"granary/core/layout"
)

// A snapshot from before the second node joined learns of that node from the store that it replaces. If that store is
// lost, the snapshot is refused, and the advice is to rejoin.
func TestRestoreOfSnapshotWithoutPeers(t *testing.T) {
	ctx, params := t.Context(), layout.DefaultParams()
	params.Replicas = 2
	first, second := startUnjoined(t), startUnjoined(t)
	mustSucceed(t, first.node.Cluster().Joiner().Bootstrap(ctx, params, layout.Role{Zone: "a", Capacity: 1 << 40}))
	name, err := first.takeSnapshot(ctx)
	mustSucceed(t, err)
	token, err := first.node.Cluster().Inviter().NewJoinToken(ctx)
	mustSucceed(t, err, second.node.Cluster().Joiner().JoinWith(ctx, token, layout.Role{Zone: "b", Capacity: 1 << 40}),
		first.watchStore(), first.StopWithShortTimeout())

	store := first.dir.filePath(metadataName)
	mustSucceed(t, os.Rename(store, store+".away"))
	if _, err := runRestore(ctx, first.opts.Config, name); !errors.Is(err, ErrSnapshotPredatesPeers) {
		t.Fatalf("restore without the present store: %v", err)
	}
	if _, err := tryStart(ctx, first.opts); err == nil || !strings.Contains(err.Error(), "granary join TOKEN") {
		t.Fatalf("start without the present store: %v", err)
	}

	mustSucceed(t, os.Rename(store+".away", store))
	result, err := runRestore(ctx, first.opts.Config, name)
	if err != nil || result.OnlyReplica {
		t.Fatalf("restore: %+v, %v", result, err)
	}
	if !first.dir.peekAtStore(store).HasPeers {
		t.Error("the restored store does not know the second node")
	}
}

// A reset would discard the rows that have not reached the new replica yet.
func TestAdviceDuringGrowthFromOneReplica(t *testing.T) {
	pair := startNodePair(t, 1)
	ctx := pair.ctx
	first := pair.a
	second := pair.b
	cluster := pair.a.node.Cluster()
	name, err := first.takeSnapshot(ctx)
	mustSucceed(t, err, second.StopWithShortTimeout(),
		cluster.LayoutChanger().StageParams(ctx, func(p *layout.Params) { p.Replicas = 2 }))
	_, err = cluster.LayoutChanger().ApplyStaged(ctx)
	mustSucceed(t, err, first.watchStore(), first.StopWithShortTimeout(), os.Remove(first.dir.filePath(metadataName)))

	advice := expectRefusal(t, first.opts, codeMetadataLost)
	if !strings.Contains(advice, "  granary snapshot restore "+name) || strings.Contains(advice, "node reset") {
		t.Errorf("advice: %s", advice)
	}
	_, err = runRestoreWithoutFlag(ctx, first.opts.Config, name)
	mustSucceed(t, err)
}
