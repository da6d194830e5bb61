package block_test

import (
	"slices"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/store/block"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
)

// A block is released while a replica is offline, and that replica's reference row becomes corrupt. Repair
// restores the row as deleted. The replica cannot tell that the reference was live before, and must still
// remove the block.
func TestStoryCorruptReference(t *testing.T) {
	c := newTestCluster(t, 3, sched.Options{Seed: 12})
	a, late := c.nodes[0], c.nodes[2]
	blocks := some(2, 600)
	for i, b := range blocks {
		if err := a.put(b, byte(i+1)); err != nil {
			t.Fatal(err)
		}
	}
	c.Run(10 * time.Second)
	if err := c.Model.Isolate(late.Name); err != nil {
		t.Fatal(err)
	}
	if err := a.release(1, block.HashOf(blocks[0])); err != nil {
		t.Fatal(err)
	}
	for i, b := range blocks {
		h, owner := block.HashOf(b), block.Owner{byte(i + 1)}
		p := layout.PrefixOf(h[:])
		head := []byte{rowkey.First, byte(p >> 8), byte(p), byte(replica.BlockRef)}
		row := slices.Concat(head, h[:], owner[:])
		draws := []uint64{0, 77} // the first record from the row on, and the bit
		late.kv.FlipValueBitFrom(row, func() uint64 { draw := draws[0]; draws = draws[1:]; return draw })
	}
	if err := c.Model.EndIsolation(late.Name); err != nil {
		t.Fatal(err)
	}
	late.rows.Repairer.StartScrub()
	c.Run(3*time.Minute + 2*removeDelay)
	for _, h := range c.nodes {
		if files := h.disk.Files(); len(files) != 1 || files[0] != block.HashOf(blocks[1]) {
			t.Errorf("%s: %d files", h.Name, len(files))
		}
	}
	c.wantAll(blocks[1])
}
