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

// transferPartitionsMax is the maximum number of partitions copied by one transfer.
const transferPartitionsMax = 16

// partitionSource identifies a source from which a partition is copied: one peer in the replica set of one
// layout version.
type partitionSource struct {
	partition
	set  uint64
	peer rt.NodeID
	// If either is set, the peer may not have been in sync, so the copy counts only towards an emergency set or a
	// merge.
	emergency, merged bool
}

// partition is a range of hash prefixes, or the global tables if global is set.
type partition struct {
	first, last layout.Prefix
	global      bool
}

// partitionToCopy is a partition that this node must hold, with the nodes that can supply it and its position
// in the transfer schedule.
type partitionToCopy struct {
	partition
	migration.SyncTarget
	step int // migration step; 0 if no migration is in progress
	layout.Transfer
}

// compare orders partitions for copying: by migration step and then by transfer round.
func (p partitionToCopy) compare(o partitionToCopy) int {
	return cmp.Or(cmp.Compare(p.step, o.step), cmp.Compare(p.Round, o.Round))
}

// sourceRequirement returns the layout version and migration step that a node must have synced before the
// partition may be copied from it.
func (p partitionToCopy) sourceRequirement() migration.SourceRequirement {
	return migration.SourceRequirement{Synced: p.Set.Version, Step: p.step, Emergency: p.Set.Emergency}
}

// canShareTransfer reports whether two partitions are copied in the same way.
func (p partitionToCopy) canShareTransfer(o partitionToCopy) bool {
	return p.sourceRequirement() == o.sourceRequirement() && p.Merges == o.Merges
}

func (p partitionToCopy) sourceKey(peer rt.NodeID) partitionSource {
	return partitionSource{p.partition, p.Set.Version, peer, p.Set.Emergency, p.Merges}
}

// transferQueue schedules the partitions that a node still has to copy. It is guarded by Migrator.lock.
type transferQueue struct {
	self      rt.NodeID
	remaining []partitionToCopy // in transfer order
	sources   []rt.NodeID       // nearest first
	batchMax  int               // partitions per transfer
	// copied records the finished copies. done reports whether a partition has been copied from enough
	// sources.
	copied   map[partitionSource]bool
	done     func(partitionToCopy) bool
	inFlight map[partition]bool // partitions being copied
	busy     map[rt.NodeID]bool // sources with a running transfer
	failed   map[rt.NodeID]sourceFailure
	waiters  []rt.Waiter // tasks waiting for a transfer to end
}

// sourceFailure records a source's last error and when the source may be tried again.
type sourceFailure struct {
	err     error
	retryAt time.Duration
}

// failureBackoff is how long a source is skipped after a failure other than ErrSourceBusy.
const failureBackoff = 30 * time.Second

// newTransferQueue returns a queue of partitions to copy, which must be in transfer order. sources lists the
// nodes that can supply them, nearest first.
func newTransferQueue(self rt.NodeID, assignments []partitionToCopy, sources []rt.NodeID,
	copied map[partitionSource]bool) *transferQueue {
	q := &transferQueue{
		self:     self,
		sources:  sources,
		copied:   copied,
		inFlight: map[partition]bool{},
		busy:     map[rt.NodeID]bool{},
		failed:   map[rt.NodeID]sourceFailure{},
		batchMax: transferPartitionsMax,
	}
	q.done = func(s partitionToCopy) bool {
		return s.HasEnoughSources(func(peer rt.NodeID) bool { return copied[s.sourceKey(peer)] })
	}
	q.remaining = slices.Clone(assignments)
	q.removeCopied()
	return q
}

// removeCopied removes the partitions that have been copied from enough sources, and returns their number.
func (q *transferQueue) removeCopied() int {
	before := len(q.remaining)
	q.remaining = slices.DeleteFunc(q.remaining, q.done)
	return before - len(q.remaining)
}

// beginTransfer picks the next transfer, the earliest queued partitions that one source can serve now, and
// marks it as running. The batch is empty if no source is available. idle reports that no transfer is running
// either, so waiting for one to end is pointless.
func (q *transferQueue) beginTransfer(now time.Duration) (peer rt.NodeID, batch []partitionToCopy, idle bool) {
	for _, s := range q.remaining {
		if q.inFlight[s.partition] || (len(batch) > 0 && !s.canShareTransfer(batch[0])) {
			continue
		}
		from := q.pickSource(s, now)
		if from.IsZero() || (len(batch) > 0 && from != peer) {
			continue
		}
		peer, batch = from, append(batch, s)
		if len(batch) == q.batchMax {
			break
		}
	}

	for _, s := range batch {
		q.inFlight[s.partition] = true
		q.busy[peer] = true
	}
	return peer, batch, len(q.busy) == 0
}

// pickSource returns the planned source of a partition if it is available, otherwise the nearest available
// source, or zero if there is none.
func (q *transferQueue) pickSource(s partitionToCopy, now time.Duration) rt.NodeID {
	eligible := func(id rt.NodeID) bool {
		return id != q.self && !q.busy[id] && q.failed[id].retryAt <= now && !q.copied[s.sourceKey(id)] &&
			slices.Contains(s.Set.Nodes, id)
	}
	if eligible(s.From) {
		return s.From
	}
	if i := slices.IndexFunc(q.sources, eligible); i >= 0 {
		return q.sources[i]
	}
	return rt.NodeID{}
}

// endTransfer records the result of a transfer and returns the number of partitions it completed. A source
// that failed is skipped for a while.
func (q *transferQueue) endTransfer(now time.Duration, peer rt.NodeID, batch []partitionToCopy, err error) int {
	delete(q.busy, peer)
	for _, s := range batch {
		delete(q.inFlight, s.partition)
		if err == nil {
			q.copied[s.sourceKey(peer)] = true
		}
	}

	switch {
	case errors.Is(err, ErrSourceBusy):
		q.failed[peer] = sourceFailure{err, now + retryInterval}
	case err != nil:
		q.failed[peer] = sourceFailure{err, now + failureBackoff}
	default:
		delete(q.failed, peer)
	}

	for _, w := range q.waiters {
		w.Unpark()
	}
	return q.removeCopied()
}

// sourceErrors joins the last error of each source, nearest first.
func (q *transferQueue) sourceErrors() error {
	var fails []error
	for _, id := range q.sources {
		fails = append(fails, q.failed[id].err)
	}
	return errors.Join(fails...)
}
