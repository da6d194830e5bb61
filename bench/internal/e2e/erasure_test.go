package e2e

import (
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
)

// TestErasure stores an object as fragments of the code 2+1, and then reads and writes without one zone. "make crash"
// has the longer tests of erasure coding.
func TestErasure(test *testing.T) {
	t := proctest.StartParallel(test)
	ctx := t.Context()
	c := t.StartThreeNodes(t.Options("GRANARY_GC_MAX_REQUEST_DURATION=1m"))
	clients := t.Clients(c)
	makeBucket(t, clients[0], codedBucket)
	t.Must(c.EnableErasureCode(ctx))
	t.Must(c.SetCodedClass(ctx, codedBucket))

	before, during := content.Content{ID: 1, Size: 4<<20 + 1}, content.Content{ID: 2, Size: 4<<20 + 1}
	putObject(t, clients[0], codedBucket, "before", before)
	t.Must(c.WaitFragments(ctx, cluster.FullBlocks(before.Bytes()), time.Minute))

	t.Must(c.Nodes[2].Kill(ctx))
	expectObject(t, clients[1], codedBucket, "before", before)
	putObject(t, clients[0], codedBucket, "during", during)
	expectObject(t, clients[1], codedBucket, "during", during)
}
