package check

import (
	"strings"
	"testing"

	"granary/core/store/block"
)

func TestLeaks(t *testing.T) {
	h, o := block.Hash{1}, block.Owner{2}
	holding := func(node string) NodeInventory {
		return NodeInventory{
			Node:      node,
			Needs:     map[block.Owner][]block.Hash{o: {h}},
			Refs:      map[BlockRef]bool{{h, o}: true},
			Blocks:    map[block.Hash]bool{h: true},
			IsReplica: func(block.Hash) bool { return true },
		}
	}
	for _, tt := range []struct {
		name   string
		change func(*NodeInventory)
		want   string // in the only violation
	}{
		{name: "whole", change: func(*NodeInventory) {}, want: ""},
		{
			name:   "reference too many",
			change: func(n *NodeInventory) { n.Refs[BlockRef{h, block.Owner{3}}] = true },
			want:   "that nothing needs",
		},
		{
			name: "reference missing",
			change: func(n *NodeInventory) {
				delete(n.Refs, BlockRef{h, o})
				delete(n.Blocks, h)
			},
			want: "lacks the reference",
		},
		{
			name: "reference missing at no replica",
			change: func(n *NodeInventory) {
				delete(n.Refs, BlockRef{h, o})
				delete(n.Blocks, h)
				n.IsReplica = func(block.Hash) bool { return false }
			},
			want: "",
		},
		{
			name:   "block too many",
			change: func(n *NodeInventory) { n.Blocks[block.Hash{4}] = true },
			want:   "to which nothing refers",
		},
		{name: "block missing", change: func(n *NodeInventory) { delete(n.Blocks, h) }, want: "lacks block"},
		{name: "blocks not checked", change: func(n *NodeInventory) { n.Blocks = nil }, want: ""},
		{
			name:   "loose row",
			change: func(n *NodeInventory) { n.Orphans = []string{"garbage"} },
			want:   "keeps the garbage",
		},
		{
			name:   "wrong usage",
			change: func(n *NodeInventory) { n.Miscounted = []string{"bucket b"} },
			want:   "counts wrongly: bucket b",
		},
		{name: "needed by one node alone", change: func(n *NodeInventory) { n.Needs = nil }, want: ""},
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
