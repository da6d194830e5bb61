package world

import (
	"fmt"
	"slices"

	"granary/core/layout"
	"granary/core/node"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/object"
	"granary/sim/check"
	"granary/sim/inventory"
)

// Inventories returns the objects, block references and blocks of every running node, as input to
// check.Leaks.
//
// Errors: read errors of the metadata stores.
func (w *World) Inventories() ([]check.NodeInventory, error) {
	var all []check.NodeInventory
	for _, m := range w.Machines {
		if m.Down() {
			continue
		}
		h, err := m.takeInventory(m.Node)
		if w.collectsGarbage() && err == nil {
			err = inventory.ForEachRow(m.Node.Tables().Store, func(s inventory.RowSummary) {
				if s.Tombstone {
					h.Orphans = append(h.Orphans, fmt.Sprintf("tombstone %.80x", s.Key))
				}
			})
		}
		if err != nil {
			return nil, fmt.Errorf("machine %s: %w", m.Name, err)
		}
		all = append(all, h)
	}
	return all, nil
}

func (m *Machine) takeInventory(n *node.Node) (check.NodeInventory, error) {
	mine, err := n.Objects().Inventory()
	h := check.NodeInventory{
		Node:    m.Name,
		Needs:   mine.Needs,
		Orphans: mine.Orphans,
		Refs:    map[check.BlockRef]bool{},
		IsReplica: func(h block.Hash) bool {
			v, err := n.Cluster().View(layout.PrefixOf(h[:]))
			return err == nil && slices.Contains(v.Targets(), m.ID)
		},
	}
	if err == nil {
		h.Miscounted, err = usageMismatches(n, mine)
	}
	for from, more := []byte(nil), true; more && err == nil; more = from != nil {
		var page []local.BlockRef
		page, from, err = n.Blocks().Local.Index.ListReferences(from, 1000)
		for _, r := range page {
			h.Refs[check.BlockRef{Hash: r.Hash, Owner: r.Owner}] = true
		}
	}
	if err == nil {
		h.Blocks, err = m.storedBlocks(n)
	}
	return h, err
}

// usageMismatches describes the buckets whose usage counters on n differ from a recount.
func usageMismatches(n *node.Node, recount object.Inventory) (wrong []string, err error) {
	all, err := n.Buckets().LocalBuckets()
	if err != nil {
		return nil, err
	}
	for _, b := range all {
		u, here, err := n.Objects().LocalUsage(b.ID)
		if err != nil {
			return nil, err
		}
		if err := recount.CheckUsage(b.ID, u); here && err != nil {
			wrong = append(wrong, fmt.Sprintf("bucket %s %v", b.Name, err))
		}
	}
	return wrong, nil
}

// storedBlocks returns the blocks recorded in the node's metadata, each mapped to whether its file exists.
func (m *Machine) storedBlocks(n *node.Node) (map[block.Hash]bool, error) {
	here := map[block.Hash]bool{}
	for after := (block.Hash{}); ; {
		page, err := n.Blocks().Local.Index.ListPresent(after, 1000)
		if err != nil || len(page) == 0 {
			return here, err
		}
		for _, h := range page {
			after = h
			here[h] = m.hasFile(h)
		}
	}
}
