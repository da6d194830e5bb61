package check

import (
	"fmt"
	"slices"

	"granary/core/store/block"
)

// Claim is a reference of an owner to a block.
type Claim struct {
	Hash  block.Hash
	Owner block.Owner
}

// Holding has the objects and blocks of one node.
type Holding struct {
	Node  string
	Needs map[block.Owner][]block.Hash // blocks that its objects and open uploads need
	Loose []string                     // orphaned rows
	// Miscounted says for which buckets the node's usage is not that of their rows.
	Miscounted []string
	Refs       map[Claim]bool // live references
	// Blocks are the blocks on the node; nil: not checked.
	Blocks map[block.Hash]bool
	// Mine reports whether the node should hold a block.
	Mine func(block.Hash) bool
}

// Leaks demands that nothing is left over and nothing is missing:
//
//   - every live reference belongs to an object or an open upload;
//   - for each block that one of these needs, every replica has the reference and the block;
//   - no block is without a reference, and no row is an orphan;
//   - the usage of each bucket is that of a recount.
//
// It is for a cluster that was healed and had time for garbage collection and orphan scans.
func Leaks(nodes []Holding) []Violation {
	needed := map[Claim]string{} // the node that needs each claim
	for _, n := range nodes {
		for owner, hashes := range n.Needs { //det:ok a set
			for _, h := range hashes {
				needed[Claim{h, owner}] = n.Node // any one of them
			}
		}
	}
	var all []Violation
	found := func(format string, args ...any) {
		all = append(all, Violation{Fault: Leaked, Op: -1, By: -1, Text: fmt.Sprintf(format, args...)})
	}
	for _, n := range nodes {
		referred := map[block.Hash]bool{}
		for c := range n.Refs { //det:ok sorted below
			referred[c.Hash] = true
			if needed[c] == "" {
				found("%s keeps a reference of owner %x to block %v that nothing needs", n.Node, c.Owner,
					c.Hash)
			}
		}
		for c, by := range needed { //det:ok sorted below
			if n.Mine(c.Hash) && !n.Refs[c] {
				found("%s lacks the reference of owner %x to block %v, which %s needs", n.Node, c.Owner,
					c.Hash, by)
			}
		}
		for h := range n.Blocks { //det:ok sorted below
			if !referred[h] {
				found("%s keeps block %v, to which nothing refers", n.Node, h)
			}
		}
		for h := range referred { //det:ok sorted below
			if n.Blocks != nil && !n.Blocks[h] {
				found("%s lacks block %v", n.Node, h)
			}
		}
		for _, row := range n.Loose {
			found("%s keeps the %s", n.Node, row)
		}
		for _, b := range n.Miscounted {
			found("%s counts wrongly: %s", n.Node, b)
		}
	}
	slices.SortFunc(all, func(a, b Violation) int {
		if a.Text < b.Text {
			return -1
		}
		return 1
	})
	return all
}
