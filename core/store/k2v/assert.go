package k2v

import (
	"granary/core/lib/crdt"
	"granary/core/store/table/replica"
)

// This file asserts invariant 3 of DESIGN.md at the two steps that drop values from a stored item: a client's write
// and a merge. The checks compare the result of a step with its inputs, and do not use DVVS.Join. They take the inputs
// at their word, so a forged token or a peer's wrong item cannot violate them. Package replica asserts the rules for
// removing whole rows.

// assertWrite asserts that a write with the causal context seen has dropped only values that its client had read.
func assertWrite(tx *replica.Tx, before, after crdt.DVVS, seen crdt.Context) bool {
	var read crdt.DVVS
	for _, dot := range seen {
		read.Entries = append(read.Entries, crdt.DVVSEntry{Node: dot.Node, Discard: dot.Time})
	}
	return tx.Always(dropsOnlySuperseded(before, read, after), "a K2V write drops only values that its token covers")
}

// assertMerge asserts that a merge has dropped only those stored values that a write has superseded.
func assertMerge(tx *replica.Tx, stored, incoming, joined crdt.DVVS) bool {
	return tx.Always(dropsOnlySuperseded(stored, incoming, joined), "a K2V merge drops only superseded values")
}

// dropsOnlySuperseded reports whether each value of before either remains in after, or is superseded according to
// before and incoming.
func dropsOnlySuperseded(before, incoming, after crdt.DVVS) bool {
	accountedFor := findSupersededWrites(before, incoming)
	for _, v := range after.AllValues {
		accountedFor[v.ID] = true
	}
	for _, entry := range before.Entries {
		for _, v := range entry.Values {
			isWellFormed := v.Time <= entry.Last // verifyItem reports the others
			if isWellFormed && !accountedFor[v.ID] {
				return false
			}
		}
	}
	return true
}

// findSupersededWrites returns the IDs of the writes that several states of an item together show to be superseded.
func findSupersededWrites(states ...crdt.DVVS) map[crdt.WriteID]bool {
	superseded := map[crdt.WriteID]bool{}
	discardByNode := map[uint64]uint64{}
	for _, state := range states {
		for _, spent := range state.Superseded {
			superseded[spent.ID] = true
		}
		for _, entry := range state.Entries {
			discardByNode[entry.Node] = max(discardByNode[entry.Node], entry.Discard)
		}
	}

	// A retried write can have a copy under each of several nodes. Covering one of them supersedes all.
	for _, state := range states {
		for node, v := range state.AllValues {
			if v.Time <= max(discardByNode[node], discardByNode[crdt.AllNodes]) {
				superseded[v.ID] = true
			}
		}
	}
	return superseded
}
