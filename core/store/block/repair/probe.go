package repair

import (
	"slices"

	"granary/core/rt"
	"granary/core/store/block/local"
)

// probeEntries is the number of waiting entries that a probe tries in vain before it rests. It is a rate rather than a
// batch size, so simulations do not lower it.
const probeEntries = 512

// queueProbe is a cursor over queue entries that could not be processed. There may be millions for months, so each
// round tries only probeEntries of them, and the next round continues behind those. A round goes on for as long as it
// makes progress, and covers all entries if their circumstances have changed.
type queueProbe struct {
	after        local.Hash // the last entry that was tried, or zero at the start of the queue
	budget       int        // the entries that the round may still try without progress
	isExhaustive bool       // the round ignores its budget
}

func (p *queueProbe) isActive() bool { return p.budget > 0 || p.isExhaustive }

// beginRound starts a round at the cursor, or renews the budget of the running one.
func (p *queueProbe) beginRound() { p.budget = probeEntries }

// beginExhaustiveRound starts a round over all entries.
func (p *queueProbe) beginExhaustiveRound() { *p = queueProbe{isExhaustive: true} }

// advance moves the cursor past a page that was listed with the given limit. The end of the queue ends the round.
func (p *queueProbe) advance(page []local.Hash, limit int) {
	if len(page) < limit {
		*p = queueProbe{}
		return
	}
	p.after, p.budget = page[len(page)-1], p.budget-len(page)
}

// recordProgress lets the round continue, unless it has reached the end of the queue.
func (p *queueProbe) recordProgress() {
	if p.after != (local.Hash{}) {
		p.beginRound()
	}
}

// circumstances is the state of the cluster that decides whether a waiting entry can be processed.
type circumstances struct {
	layout      uint64
	isMigrating bool
	members     []rt.NodeID
	working     []rt.NodeID // the members that are online and have no failed disk
}

func (s *Service) readCircumstances() circumstances {
	view, _ := s.topology.View(0) // zero without a layout
	c := circumstances{layout: view.Layout, isMigrating: view.Step > 0, members: s.topology.DataHolders()}
	for _, id := range c.members {
		if s.isOnline(id) && !s.hasFailedDisk(id) {
			c.working = append(c.working, id)
		}
	}
	return c
}

// mayUnblock reports whether a change since an earlier state may help waiting entries. A failure does not.
func (c circumstances) mayUnblock(earlier circumstances) bool {
	hasReturned := func(id rt.NodeID) bool { return !slices.Contains(earlier.working, id) }
	return c.layout != earlier.layout || c.isMigrating != earlier.isMigrating ||
		!slices.Equal(c.members, earlier.members) || slices.ContainsFunc(c.working, hasReturned)
}
