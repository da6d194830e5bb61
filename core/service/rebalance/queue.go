package rebalance

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
)

// partsMax is how many partitions one transfer copies.
const partsMax = 16

// copyKey identifies a copy of a partition from a peer, as a member of a version's set.
type copyKey struct {
	partition
	set  uint64
	peer rt.NodeID
}

// partition is a range of hash prefixes, or the global tables.
type partition struct {
	first, last layout.Prefix
	global      bool
}

// share is a partition that this node has to hold, with its sources and its place in the order of transfers.
type share struct {
	partition
	migration.Share
	step int // migration step; 0 if no migration is going on
	layout.Transfer
}

// compare orders shares by their transfers.
func (s share) compare(o share) int {
	return cmp.Or(cmp.Compare(s.step, o.step), cmp.Compare(s.Round, o.Round))
}

// asSource returns what a source of the share must be.
func (s share) asSource() migration.Source {
	return migration.Source{Synced: s.Set.Version, Step: s.step}
}

func (s share) key(peer rt.NodeID) copyKey { return copyKey{s.partition, s.Set.Version, peer} }

// transferQueue has the partitions that a node still has to copy, in order. Mover.lock guards it.
type transferQueue struct {
	self rt.NodeID
	open []share     // in order
	near []rt.NodeID // the sources, nearest first
	// taken has the finished copies. done reports whether they are enough for a share.
	taken  map[copyKey]bool
	done   func(share) bool
	going  map[partition]bool // partitions that are being copied
	busy   map[rt.NodeID]bool // sources of a running transfer
	failed map[rt.NodeID]failure
	wakes  []rt.Waiter // of tasks that wait for the end of a transfer
}

// failure says why a source is not asked for a while.
type failure struct {
	err   error
	again time.Duration
}

// awayRest is how long a source is not asked after a failure other than ErrBusy.
const awayRest = 30 * time.Second

// newTransferQueue returns the queue of shares, which are in order. near has their sources, nearest first.
func newTransferQueue(self rt.NodeID, shares []share, near []rt.NodeID,
	taken map[copyKey]bool) *transferQueue {
	q := &transferQueue{self: self, near: near, taken: taken, going: map[partition]bool{},
		busy:   map[rt.NodeID]bool{},
		failed: map[rt.NodeID]failure{}}
	q.done = func(s share) bool {
		return s.Done(func(peer rt.NodeID) bool { return taken[s.key(peer)] })
	}
	q.open = slices.Clone(shares)
	q.removeDone()
	return q
}

// removeDone removes the shares that are copied from enough sources, and returns their number.
func (q *transferQueue) removeDone() int {
	before := len(q.open)
	q.open = slices.DeleteFunc(q.open, q.done)
	return before - len(q.open)
}

// next starts a transfer: the first shares that one source can serve now. The batch is empty if no source can
// be asked. idle says that this will not change, since no transfer is running.
func (q *transferQueue) next(now time.Duration) (peer rt.NodeID, batch []share, idle bool) {
	for _, s := range q.open {
		if q.going[s.partition] || len(batch) > 0 && s.asSource() != batch[0].asSource() {
			continue
		}
		from := q.source(s, now)
		if from.IsZero() || len(batch) > 0 && from != peer {
			continue
		}
		peer, batch = from, append(batch, s)
		if len(batch) == partsMax {
			break
		}
	}
	for _, s := range batch {
		q.going[s.partition] = true
		q.busy[peer] = true
	}
	return peer, batch, len(q.busy) == 0
}

// source returns the next source of a share: the planned one, or else the nearest that can be asked; zero if
// none can.
func (q *transferQueue) source(s share, now time.Duration) rt.NodeID {
	can := func(id rt.NodeID) bool {
		return id != q.self && !q.busy[id] && q.failed[id].again <= now && !q.taken[s.key(id)] &&
			slices.Contains(s.Set.Nodes, id)
	}
	if can(s.From) {
		return s.From
	}
	if i := slices.IndexFunc(q.near, can); i >= 0 {
		return q.near[i]
	}
	return rt.NodeID{}
}

// end ends a transfer, and returns how many shares it completed. A source that failed is not asked for a
// while.
func (q *transferQueue) end(now time.Duration, peer rt.NodeID, batch []share, err error) int {
	delete(q.busy, peer)
	for _, s := range batch {
		delete(q.going, s.partition)
		if err == nil {
			q.taken[s.key(peer)] = true
		}
	}
	switch {
	case errors.Is(err, ErrBusy):
		q.failed[peer] = failure{err, now + retryEvery}
	case err != nil:
		q.failed[peer] = failure{err, now + awayRest}
	default:
		delete(q.failed, peer)
	}
	for _, w := range q.wakes {
		w.Unpark()
	}
	return q.removeDone()
}

// failures returns the errors of the sources, in their order.
func (q *transferQueue) failures() error {
	var fails []error
	for _, id := range q.near {
		fails = append(fails, q.failed[id].err)
	}
	return errors.Join(fails...)
}
