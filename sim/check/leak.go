package check

import (
	"fmt"
	"slices"

	"granary/core/store/block"
)

// BlockRef is a reference from an owner to a block.
type BlockRef struct {
	Hash  block.Hash
	Owner block.Owner
}

// NodeInventory lists the objects, block references and blocks stored on one node.
type NodeInventory struct {
	Node    string
	Needs   map[block.Owner][]block.Hash // blocks that its objects and open uploads need
	Orphans []string                     // orphaned rows
	// Miscounted describes the buckets whose usage counters on the node do not match their rows.
	Miscounted []string
	Refs       map[BlockRef]bool // live references
	// Blocks is the set of blocks on the node; nil skips the block checks.
	Blocks map[block.Hash]bool
	// IsReplica reports whether the layout assigns a block to the node.
	IsReplica func(block.Hash) bool
}

// Leaks checks that no garbage remains and no needed data is missing:
//
//   - every live reference belongs to an object or an open upload;
//   - every replica of a needed block has both the reference and the block;
//   - no block is unreferenced, and no row is orphaned;
//   - each bucket's usage equals a recount.
//
// The cluster must have been healed and given time for garbage collection and orphan scans.
func Leaks(nodes []NodeInventory) []Violation {
	needed := map[BlockRef]string{} // for each reference, a node that needs it
	for _, n := range nodes {
		for owner, hashes := range n.Needs { //det:ok a set
			for _, h := range hashes {
				needed[BlockRef{h, owner}] = n.Node // any one of them
			}
		}
	}
	var all []Violation
	found := func(format string, args ...any) {
		all = append(all, Violation{Kind: Leaked, Op: -1, By: -1, Text: fmt.Sprintf(format, args...)})
	}
	for _, n := range nodes {
		referred := map[block.Hash]bool{}
		for c := range n.Refs { //det:ok sorted below
			referred[c.Hash] = true
			if needed[c] == "" {
				found("%s keeps a reference of owner %x to block %v that nothing needs", n.Node, c.Owner, c.Hash)
			}
		}
		for c, by := range needed { //det:ok sorted below
			if n.IsReplica(c.Hash) && !n.Refs[c] {
				found("%s lacks the reference of owner %x to block %v, which %s needs", n.Node, c.Owner, c.Hash, by)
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
		for _, row := range n.Orphans {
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
