package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/world"
)

// stalledCommit is the duration of a commit on a disk that hangs.
const stalledCommit = 50 * time.Second

// stallCoordinator returns a cluster of three whose first node's next commit hangs. It is the commit of the
// first update that the test makes there.
func stallCoordinator(t *testing.T) (*testWorld, *client) {
	t.Helper()
	topology := netsim.UniformTopology("near", 3, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{})
	w, c := withBucket(t, world.DefaultOptions(1, topology))
	w.mustRun(t, 5*time.Second)
	c.expect(200, "PUT", "/photos/first", content(40_000))
	w.Machines[0].SyncDelay = stalledCommit
	return w, c
}

// A K2V write goes to the nearest replica, which is the coordinator itself. If its commit hangs, the
// coordinator must still move on to the next replica.
func TestK2VWriteBypassesStalledLocalCommit(t *testing.T) {
	w, c := stallCoordinator(t)
	items, began := k2vClient(w, 0, c.key), w.Sched.Now()
	items.Bucket = "photos"
	w.runAsClient(t, func(ctx context.Context) error {
		_, err := items.Insert(ctx, "pk", "sk", "", k2v.Value("value"))
		return err
	})
	if took := w.Sched.Now() - began; took >= replica.WriteTimeout {
		t.Errorf("the write took %v", took)
	}
}

// The coordinator's own copy of a block holds an upload buffer only until the file is written. Otherwise
// a commit that cannot be cancelled would keep the buffers from other uploads.
func TestStalledCommitHoldsNoUploadBuffer(t *testing.T) {
	w, c := stallCoordinator(t)
	for i := range 50 {
		c.expect(200, "PUT", fmt.Sprint("/photos/", i), fmt.Append(content(40_000), i))
	}
	if waits := w.Sched.RareStateCounts()["waited for a block buffer"]; waits > 0 {
		t.Errorf("%d uploads waited for a buffer", waits)
	}
}
