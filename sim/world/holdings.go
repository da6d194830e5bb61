package world

import (
	"fmt"
	"slices"

	"granary/core/layout"
	"granary/core/node"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/sim/check"
	"granary/sim/inventory"
)

// Holdings returns the objects and blocks of every node that is up, for check.Leaks.
//
// Errors: those of the stores.
func (w *World) Holdings() ([]check.Holding, error) {
	var all []check.Holding
	for _, m := range w.Machines {
		if m.Down() {
			continue
		}
		h, err := m.holding(m.Node)
		if w.opts.GC.WriteMax > 0 && err == nil {
			err = inventory.Each(m.Node.Tables().Store, func(s inventory.Row) {
				if s.Tombstone {
					h.Loose = append(h.Loose, fmt.Sprintf("tombstone %.80x", s.Key))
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

func (m *Machine) holding(n *node.Node) (check.Holding, error) {
	mine, err := n.Objects().Holdings()
	h := check.Holding{Node: m.Name, Needs: mine.Needs, Loose: mine.Loose, Refs: map[check.Claim]bool{},
		Mine: func(h block.Hash) bool {
			v, err := n.Cluster().View(layout.PrefixOf(h[:]))
			return err == nil && slices.Contains(v.Targets(), m.ID)
		}}
	if err == nil {
		h.Miscounted, err = miscounted(n, mine.Usage)
	}
	for from, more := []byte(nil), true; more && err == nil; more = from != nil {
		var page []block.Reference
		page, from, err = n.Blocks().References(from, 1000)
		for _, r := range page {
			h.Refs[check.Claim{Hash: r.Hash, Owner: r.Owner}] = true
		}
	}
	if err == nil {
		h.Blocks, err = m.blocks(n)
	}
	return h, err
}

// miscounted compares the usage of the buckets that a node has with a recount.
func miscounted(n *node.Node, recount map[bucket.BucketID]object.Usage) (wrong []string, err error) {
	all, err := n.Buckets().All()
	if err != nil {
		return nil, err
	}
	for _, b := range all {
		u, here, err := n.Objects().UsageHere(b.ID)
		if err != nil {
			return nil, err
		}
		if here && u != recount[b.ID] {
			wrong = append(wrong, fmt.Sprintf("bucket %s holds %+v, its usage is %+v", b.Name,
				recount[b.ID], u))
		}
	}
	return wrong, nil
}

// blocks returns the blocks that the node has a record of, and whose files exist.
func (m *Machine) blocks(n *node.Node) (map[block.Hash]bool, error) {
	here := map[block.Hash]bool{}
	for after := (block.Hash{}); ; {
		page, err := n.Blocks().Here(after, 1000)
		if err != nil || len(page) == 0 {
			return here, err
		}
		for _, h := range page {
			after = h
			here[h] = m.Disk.Peek(h) != nil
		}
	}
}
