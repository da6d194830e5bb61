package crash

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
	"granary/core/store/block"
)

// shortTrimDelay makes nodes replace full copies by fragments within seconds, so that kills can interrupt that. The
// delay is a twelfth of this setting.
const shortTrimDelay = "GRANARY_GC_MAX_REQUEST_DURATION=1m"

const (
	// stockObjects is the number of objects of stockSize bytes that TestConversion writes before the conversion.
	// The workers never overwrite them.
	stockObjects = 24
	stockSize    = 3<<20 + 300_000
	// conversionTimeout bounds the conversion of those objects, and the rebuild of their fragments.
	conversionTimeout = 5 * time.Minute
	// loadPhase is the time for which clients run alone between two steps of TestConversion.
	loadPhase = 3 * time.Second
)

// enableCode gives the cluster an erasure code, and makes the load's new objects coded.
func enableCode(t *proctest.T, c *cluster.Cluster) {
	t.Must(c.EnableErasureCode(t.Context()))
	t.Must(c.SetCodedClass(t.Context(), loadBucket))
}

// expectFragments checks that every node has a block of the size of a full block's fragment.
func expectFragments(t *proctest.T, c *cluster.Cluster) {
	isFragment := func(b cluster.StoredBlock) bool { return b.Size > block.SizeMax/2 && b.Size < block.SizeMax/2+64 }
	for _, n := range c.Nodes {
		if !slices.ContainsFunc(t.Get(n.StoredBlocks()), isFragment) {
			t.Errorf("%s stores no fragment, so the test proves nothing", n.Name)
		}
	}
}

// falseAlarmTimeout is how long a block may still be listed as lost after the last restart. It is shorter than the time
// after which the references of an interrupted upload are collected.
const falseAlarmTimeout = 30 * time.Second

// expectNoLostBlocks checks that the cluster reports no lost blocks, not even those of uploads that a kill has
// interrupted.
func expectNoLostBlocks(t *proctest.T, c *cluster.Cluster) {
	t.Eventually(falseAlarmTimeout, func() error {
		out, err := c.Nodes[0].RunCommand(t.Context(), "lost", "blocks", "--json")
		if err == nil && strings.TrimSpace(out) != "[]" {
			err = fmt.Errorf("every object is intact, but blocks are reported as lost: %s", out)
		}
		return err
	})
}

// TestConversion converts a replicated bucket to the code 2+1 while clients use it. It then loses a zone for good,
// replaces it, and verifies every object, finally with one of the two original nodes down.
func TestConversion(test *testing.T) {
	t := proctest.Start(test)
	l := startLoad(t, shortTrimDelay)
	ctx, c := t.Context(), l.cluster
	l.largeObjects = true
	stock := writeStock(t, l)
	stop := l.Start(ctx)
	defer func() { stop() }()

	t.Log("a transition converts the old objects")
	enableCode(t, c)
	t.Command(c.Nodes[0], "bucket", "lifecycle", loadBucket, "--transition", "now", "--run")
	t.Must(c.WaitFragments(ctx, stock, conversionTimeout))

	t.Log("a zone is lost, and the others serve")
	lost := c.Nodes[2]
	l.outages.markDown(2)
	t.Must(lost.Kill(ctx))
	t.Sleep(loadPhase)

	t.Log("a new zone replaces it, and rebuilds the fragments")
	stop() // the workers read the list of nodes
	t.Must(c.AddNode(ctx, t.Options(shortTrimDelay)))
	c.Nodes = slices.Delete(c.Nodes, 2, 3)
	t.Must(c.WaitReady(ctx))
	l.outages.markUp()
	l.clients[2] = t.Get(c.S3Client(2))
	stop = l.Start(ctx)
	t.Command(c.Nodes[0], "node", "accept-loss", lost.Name, "--yes") // which stages its removal
	t.Command(c.Nodes[0], "layout", "apply")
	t.Must(c.WaitFragments(ctx, stock, conversionTimeout))
	t.Must(c.WaitLayoutStable(ctx))

	t.Log("every object is intact through every node, and without one of the original nodes")
	stop()
	t.Must(l.Verify(ctx))
	t.Must(c.Nodes[1].Kill(ctx))
	c.Nodes, l.clients = slices.Delete(c.Nodes, 1, 2), slices.Delete(l.clients, 1, 2)
	since := l.recorder.NextEvent()
	t.Check(l.readAllKeys(ctx))
	t.Check(checkHistory(l.recorder, since))
	t.Log(l.Summary())
	t.Check(l.CheckFailures())
	t.Must(c.Stop(ctx))
}

// writeStock writes the objects that the workers leave alone, and returns the hashes of their full blocks. It must
// be the load's first write.
func writeStock(t *proctest.T, l *Load) (hashes []block.Hash) {
	w := l.newWorker(workers)
	for i := range stockObjects {
		t.Must(w.put(t.Context(), i%len(l.clients), keyName(keyCount+i), stockSize))
		hashes = append(hashes, cluster.FullBlocks(content.Content{ID: uint64(i + 1), Size: stockSize}.Bytes())...)
	}
	l.stockKeys = stockObjects
	return hashes
}
