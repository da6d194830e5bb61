package crash

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/harness"
	"granary/core/store/block"
)

// shortTrimDelay makes nodes replace full copies by fragments within seconds, so that kills can interrupt that. The
// delay is a twelfth of this setting.
const shortTrimDelay = "GRANARY_GC_MAX_REQUEST_DURATION=1m"

const (
	// stockObjects is the number of objects of stockSize bytes that CheckConversion writes before the conversion.
	// The workers never overwrite them.
	stockObjects = 24
	stockSize    = 3<<20 + 300_000
	// conversionTimeout bounds the conversion of those objects, and the rebuild of their fragments.
	conversionTimeout = 5 * time.Minute
	// loadPhase is the time for which clients run alone between two steps of CheckConversion.
	loadPhase = 3 * time.Second
)

// CheckErasureKills is like the part "kills", with the code 2+1, a coded bucket and larger objects.
func CheckErasureKills(ctx context.Context, o Options) error {
	o.coded = true
	return runAndReportKills(ctx, o)
}

// enableCode gives the cluster an erasure code, and makes the load's new objects coded.
func (l *Load) enableCode(ctx context.Context) error {
	if err := l.cluster.EnableErasureCode(ctx); err != nil {
		return err
	}
	return l.cluster.SetCodedClass(ctx, loadBucket)
}

// checkHasFragments returns an error unless every node has a block of the size of a full block's fragment.
func checkHasFragments(c *cluster.Cluster) error {
	for _, n := range c.Nodes {
		blocks, err := n.StoredBlocks()
		found := false
		for _, b := range blocks {
			found = found || (b.Size > block.SizeMax/2 && b.Size < block.SizeMax/2+64)
		}
		if err != nil || !found {
			return errors.Join(err, fmt.Errorf("%s stores no fragment, so the test proves nothing", n.Name))
		}
	}
	return nil
}

// falseAlarmTimeout is how long a block may still be listed as lost after the last restart. It is shorter than the time
// after which the references of an interrupted upload are collected.
const falseAlarmTimeout = 30 * time.Second

// checkNoLostBlocks returns an error if the cluster reports lost blocks, such as those of uploads that a kill has
// interrupted.
func checkNoLostBlocks(ctx context.Context, c *cluster.Cluster) error {
	limited, cancel := context.WithTimeout(ctx, falseAlarmTimeout)
	defer cancel()
	return cluster.Poll(limited, time.Second, func() error {
		out, err := c.Nodes[0].RunCommand(ctx, "lost", "blocks", "--json")
		if err == nil && strings.TrimSpace(out) != "[]" {
			err = fmt.Errorf("every object is intact, but blocks are reported as lost: %s", out)
		}
		return err
	})
}

// CheckConversion converts a replicated bucket to the code 2+1 while clients use it. It then loses a zone for
// good, replaces it, and verifies every object, finally with one of the two original nodes down.
func CheckConversion(ctx context.Context, o Options) error {
	options := cluster.Options{
		Binary: o.Binary,
		Folder: filepath.Join(o.Folder, "conversion"),
		Env:    []string{shortTrimDelay},
	}
	c, l, err := o.startLoadedCluster(ctx, "conversion", options.Env...)
	if err != nil {
		return err
	}
	defer c.Close()
	l.largeObjects = true
	stock, err := l.writeStock(ctx)
	if err != nil {
		return err
	}
	stop := l.Start(ctx)
	defer func() { stop() }()
	began := time.Now()
	for _, step := range []struct {
		name string
		run  func() error
	}{
		{"the layout has the code 2+1", func() error { return l.enableCode(ctx) }},
		{"a transition has converted the old objects", func() error {
			_, err := c.Nodes[0].RunCommand(ctx, "bucket", "lifecycle", loadBucket, "--transition", "now", "--run")
			if err != nil {
				return err
			}
			return c.WaitFragments(ctx, stock, conversionTimeout)
		}},
		{"a zone is lost, and the others serve", func() error {
			l.outages.markDown(2)
			return errors.Join(c.Nodes[2].Kill(ctx), harness.Sleep(ctx, loadPhase))
		}},
		{"a new zone has replaced it, and has rebuilt the fragments", func() error {
			stop() // the workers read the list of nodes
			lost, err := l.replaceLastNode(ctx, options)
			if stop = l.Start(ctx); err != nil {
				return err
			}
			return migrateAwayFrom(ctx, c, lost, stock)
		}},
		{"every object is intact through every node", func() error { stop(); return l.Verify(ctx) }},
		{"every object is intact without one of the original nodes", func() error {
			if err := c.Nodes[1].Kill(ctx); err != nil {
				return err
			}
			c.Nodes, l.clients = slices.Delete(c.Nodes, 1, 2), slices.Delete(l.clients, 1, 2)
			since := l.recorder.NextEvent()
			return errors.Join(l.readAllKeys(ctx), checkHistory(l.recorder, since))
		}},
	} {
		if err := step.run(); err != nil {
			return fmt.Errorf("expected that %s: %w", step.name, err)
		}
		o.Logf("%4.0f s: %s", time.Since(began).Seconds(), step.name)
	}
	o.Logf("verified: %s", l.Summary())
	if n, first := l.Failures(); n > 0 {
		return fmt.Errorf("no data was lost, but %d operations through live nodes failed, the first %w", n, first)
	}
	return c.Stop(ctx)
}

// writeStock writes the objects that the workers leave alone, and returns the hashes of their full blocks. It must
// be the load's first write.
func (l *Load) writeStock(ctx context.Context) (hashes []block.Hash, err error) {
	w := l.newWorker(workers)
	for i := range stockObjects {
		if err := w.put(ctx, i%len(l.clients), keyName(keyCount+i), stockSize); err != nil {
			return nil, err
		}
		hashes = append(hashes, cluster.FullBlocks(content.Content{ID: uint64(i + 1), Size: stockSize}.Bytes())...)
	}
	l.stockKeys = stockObjects
	return hashes, nil
}

// replaceLastNode joins a node in a new zone, and puts it in the place of the last node, which must be down. It
// returns that node. The layout does not change yet.
func (l *Load) replaceLastNode(ctx context.Context, o cluster.Options) (lost *cluster.Node, err error) {
	c, last := l.cluster, len(l.cluster.Nodes)-1
	if err := c.AddNode(ctx, o); err != nil {
		return nil, err
	}
	lost = c.Nodes[last]
	c.Nodes = slices.Delete(c.Nodes, last, last+1)
	if err := c.WaitReady(ctx); err != nil {
		return nil, err
	}
	l.outages.markUp()
	l.clients[last], err = c.S3Client(last)
	return lost, err
}

// migrateAwayFrom declares a node lost, which stages its removal, and applies the layout. It waits until
// every node has its fragment of each block.
func migrateAwayFrom(ctx context.Context, c *cluster.Cluster, lost *cluster.Node, blocks []block.Hash) error {
	for _, args := range [][]string{{"node", "accept-loss", lost.Name, "--yes"}, {"layout", "apply"}} {
		if _, err := c.Nodes[0].RunCommand(ctx, args...); err != nil {
			return err
		}
	}
	if err := c.WaitFragments(ctx, blocks, conversionTimeout); err != nil {
		return err
	}
	return c.WaitLayoutStable(ctx)
}
