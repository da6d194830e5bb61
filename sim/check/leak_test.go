package check

import (
	"strings"
	"testing"

	"granary/core/store/block"
)

func TestLeaks(t *testing.T) {
	h, o := block.Hash{1}, block.Owner{2}
	holding := func(node string) NodeInventory {
		return NodeInventory{Node: node, Needs: map[block.Owner][]block.Hash{o: {h}},
			Refs:   map[BlockRef]bool{{h, o}: true},
			Blocks: map[block.Hash]bool{h: true}, IsReplica: func(block.Hash) bool { return true }}
	}
	for _, tt := range []struct {
		name   string
		change func(*NodeInventory)
		want   string // in the only violation
	}{
		{"whole", func(*NodeInventory) {}, ""},
		{"reference too many", func(n *NodeInventory) { n.Refs[BlockRef{h, block.Owner{3}}] = true },
			"that nothing needs"},
		{"reference missing", func(n *NodeInventory) {
			delete(n.Refs, BlockRef{h, o})
			delete(n.Blocks, h)
		}, "lacks the reference"},
		{"reference missing at no replica", func(n *NodeInventory) {
			delete(n.Refs, BlockRef{h, o})
			delete(n.Blocks, h)
			n.IsReplica = func(block.Hash) bool { return false }
		}, ""},
		{"block too many", func(n *NodeInventory) { n.Blocks[block.Hash{4}] = true }, "to which nothing refers"},
		{"block missing", func(n *NodeInventory) { delete(n.Blocks, h) }, "lacks block"},
		{"blocks not checked", func(n *NodeInventory) { n.Blocks = nil }, ""},
		{"loose row", func(n *NodeInventory) { n.Orphans = []string{"garbage"} }, "keeps the garbage"},
		{"wrong usage", func(n *NodeInventory) { n.Miscounted = []string{"bucket b"} }, "counts wrongly: bucket b"},
		{"needed by one node alone", func(n *NodeInventory) { n.Needs = nil }, ""},
	} {
		a, b := holding("a"), holding("b")
		tt.change(&b)
		got := Leaks([]NodeInventory{a, b})
		switch {
		case tt.want == "" && len(got) == 0:
		case len(got) != 1 || got[0].Kind != Leaked || tt.want == "" ||
			!strings.Contains(got[0].Text, tt.want):
			t.Errorf("%s: %v, want %q", tt.name, got, tt.want)
		}
	}
}
