package repair

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// Limits of a sync session.
const (
	// queriesMax is the maximum number of key ranges compared per message.
	queriesMax = 512
	// compareBytesMax limits the size of the ranges in a comparison, and that of its answers. Either may be exceeded
	// by one range.
	compareBytesMax = 256 << 10
	// answerBytesMax limits the size of the rows in a response. It may be exceeded by one row.
	answerBytesMax = 1 << 20
	// A session transfers the differing rows that it has accumulated when their number reaches flushRows, or the
	// size of their keys reaches flushKeyBytes.
	flushRows     = 1024
	flushKeyBytes = 128 << 10
	// syncTimeout is the timeout of each RPC in a sync session, on a link that is neither paced nor limited.
	syncTimeout = 30 * time.Second
	// answerTimeMax is the time after which a replica reads no further rows for a response. The requester asks again
	// for the rest.
	answerTimeMax = 5 * time.Second
	// congestedOfferRows is the number of rows that a replica pulls for one offer during congestion. It must merge
	// them within syncTimeout.
	congestedOfferRows = 128
	// listPageMax is the maximum number of rows listed per key range at a time.
	listPageMax = 512
)

// syncLimits holds the limits of a sync session that are in effect; see rt.Env.BatchLimit.
type syncLimits struct {
	queries, compareBytes, answerBytes, flushRows, flushBytes, listPage int
}

func newSyncLimits(env rt.Env) syncLimits {
	return syncLimits{
		queries:      env.BatchLimit("sync: ranges per comparison", queriesMax),
		compareBytes: env.BatchLimit("sync: bytes per comparison", compareBytesMax),
		answerBytes:  env.BatchLimit("sync: bytes per pull", answerBytesMax),
		flushRows:    env.BatchLimit("sync: rows per transfer", flushRows),
		flushBytes:   env.BatchLimit("sync: key bytes per transfer", flushKeyBytes),
		listPage:     env.BatchLimit("sync: rows per listed range", listPageMax),
	}
}

// syncSession syncs a set of key ranges between this node and a peer. It is not safe for concurrent use.
type syncSession struct {
	r      *Repairer
	peer   rt.NodeID
	source migration.SourceRequirement
	pace   ThrottleFunc
	// watermarks holds the peer's GC watermarks during a TakeOver, and is nil in an ordinary sync.
	watermarks map[layout.Prefix]hlc.Stamp
	stack      []rangeQuery  // ranges still to compare; depth-first order keeps the list short
	toPull     []merkle.Leaf // rows that differ or exist only on the peer, with the peer's hash
	toOffer    [][]byte      // keys of rows that exist only locally
	keyBytes   int           // size of the keys in toPull and toOffer
	stats      SyncStats
	skipped    error            // ErrFull or ErrAhead if either side skipped rows
	refused    SkippedRowsError // includes the hash prefixes of those rows
	undecoded  SkippedRowsError // rows that either side could not read
	notPulled  map[string]bool  // the keys of such rows in the current transfer; nil outside of one
	// pulledSums has the hashes of the rows that the current transfer of a TakeOver has pulled, by local key. They do
	// not cover dependents.
	pulledSums map[string][2]uint64
	// readableOnly is set if such rows do not fail the session; see TakeOverReadable.
	readableOnly bool
	// comparesTwice is set if the session must not miss a converted row; see SyncCompletely.
	comparesTwice bool
	differed      bool                 // some range has differed
	finished      bool                 // all ranges have been compared and transferred, apart from skipped rows
	pulled        map[string]pulledRow // by local key; nil except during pullConvertibleRows
}

// SyncStats counts the work done by sync sessions.
type SyncStats struct {
	Rounds   int // round trips
	Bytes    int // bytes of keys, digests and rows, in both directions
	Received int // rows that were stale or missing locally
	Sent     int // rows that were stale or missing on the peer
}

func (s SyncStats) add(y SyncStats) SyncStats {
	return SyncStats{s.Rounds + y.Rounds, s.Bytes + y.Bytes, s.Received + y.Received, s.Sent + y.Sent}
}

// Sync makes the given key ranges identical on this node and a peer. The peer must be in the migration state
// source; the zero value accepts any state.
//
// Errors: migration.ErrOldLayout or migration.ErrSyncing if the peer is not in that state; replica.ErrFull if
// either side lacked free space for some rows; hlc.ErrAhead if the peer has rows with timestamps beyond this
// node's horizon; errors from pace, RPCs and the kv store; *SkippedRowsError if nothing else failed. Rows
// transferred before an error are kept.
func (r *Repairer) Sync(ctx context.Context, peer rt.NodeID, ranges []rowkey.Range, source migration.SourceRequirement,
	pace ThrottleFunc) (SyncStats, error) {
	return (&syncSession{r: r, peer: peer, source: source, pace: pace}).run(ctx, ranges)
}

// SyncCompletely is like Sync, but also transfers the old states that move to another row meanwhile; see
// replica.GCHooks.ConvertedFrom. Sync misses one if its new row is compared before the move, and its original row is
// transferred after it.
//
// Errors: as Sync, but replica.ErrFull is wrapped in a *SkippedRowsError, so that garbage collection can free space
// under the other hash prefixes.
// Cost: a second comparison, if the first has found a difference.
func (r *Repairer) SyncCompletely(ctx context.Context, peer rt.NodeID, ranges []rowkey.Range,
	source migration.SourceRequirement, pace ThrottleFunc) (SyncStats, error) {
	s := &syncSession{r: r, peer: peer, source: source, pace: pace, comparesTwice: true}
	stats, err := s.run(ctx, ranges)
	if errors.Is(err, replica.ErrFull) && s.finished {
		s.refused.Add(s.undecoded.Prefixes)
		s.refused.Cause = err
		return stats, &s.refused
	}
	return stats, err
}

func (s *syncSession) run(ctx context.Context, ranges []rowkey.Range) (SyncStats, error) {
	err := s.syncRanges(ctx, ranges)

	// A state moves at most once. If the first pass has missed it, it has moved by now, and the second pass finds it.
	if err == nil && s.comparesTwice && s.differed {
		err = s.syncRanges(ctx, partitionedRanges(ranges))
	}
	s.finished = err == nil

	if s.readableOnly && s.undecoded.OrNil() != nil {
		s.r.Env.Warn("damaged rows were left out of a merge", "peer", s.r.Topology.Describe(s.peer),
			"hash_prefixes", len(s.undecoded.Prefixes))
		return s.stats, cmp.Or(err, s.skipped)
	}
	return s.stats, cmp.Or(err, s.skipped, s.undecoded.OrNil())
}

// partitionedRanges returns the key ranges that consist of hash prefixes, without those of global tables.
func partitionedRanges(ranges []rowkey.Range) []rowkey.Range {
	return slices.DeleteFunc(slices.Clone(ranges), func(at rowkey.Range) bool { return len(at.Lo) >= rowkey.GroupLen })
}

// syncRanges compares key ranges once, and transfers the rows that differ.
func (s *syncSession) syncRanges(ctx context.Context, ranges []rowkey.Range) error {
	err := s.queueRanges(ranges...)

	for err == nil && len(s.stack) > 0 {
		err = s.compareNextRanges(ctx)
	}
	if err == nil {
		err = s.transferRows(ctx)
	}
	return err
}

// recordAndThrottle adds a round trip of the given size to the statistics, and throttles the session.
func (s *syncSession) recordAndThrottle(ctx context.Context, bytes int) error {
	s.stats.Rounds++
	s.stats.Bytes += bytes
	return s.pace(ctx, bytes)
}

// compareNextRanges pops a batch of key ranges from the stack and compares them with the peer.
func (s *syncSession) compareNextRanges(ctx context.Context) error {
	var asks []rangeQuery
	size := 0
	for len(s.stack) > 0 && len(asks) < s.r.limits.queries && size < s.r.limits.compareBytes {
		ask := s.stack[len(s.stack)-1]
		asks, s.stack = append(asks, ask), s.stack[:len(s.stack)-1]
		size += len(ask.Lo) + len(ask.Hi) + 32
	}

	cctx, cancel := s.r.syncContext(ctx, s.peer)
	defer cancel()
	resp, err := methodCompare.Call(cctx, s.r.Endpoint, s.peer, &compareRequest{asks, s.source})
	if err != nil {
		return err
	}
	if len(resp.Answers) != len(asks) {
		return fmt.Errorf("%d answers to %d ranges: %w", len(resp.Answers), len(asks), replica.ErrMalformedRow)
	}
	for i := range asks {
		size += resp.Answers[i].size()
	}
	if err := s.recordAndThrottle(ctx, size); err != nil {
		return err
	}

	// The peer defers the last ranges. They must return to the stack first, or the search would not be depth-first.
	for i, ask := range slices.Backward(asks) {
		if err := s.handleRangeAnswer(ctx, ask, resp.Answers[i]); err != nil {
			return err
		}
	}
	return nil
}

// handleRangeAnswer queues the comparisons and row transfers that the peer's answer for a range calls for.
func (s *syncSession) handleRangeAnswer(ctx context.Context, ask rangeQuery, a rangeAnswer) error {
	s.differed = s.differed || (!a.Same && !a.Deferred)
	switch {
	case a.Same:
		return nil
	case a.Deferred:
		s.stack = append(s.stack, ask)
		return nil
	case len(a.Starts) > 0:
		return s.queueSubranges(ask.Range, a)
	}

	if len(a.Sums) != len(a.Keys) {
		return fmt.Errorf("%d keys with %d sums: %w", len(a.Keys), len(a.Sums), replica.ErrMalformedRow)
	}
	if s.isEmergencyCopy() && len(a.Keys) == 0 && len(s.watermarks) == 0 {
		return nil // an empty store proves no deletion, so there is no need to list the local rows
	}

	rest := ask.Range
	if len(a.Next) > 0 {
		rest.Hi = a.Next
		if err := s.queueRanges(rowkey.Range{Lo: a.Next, Hi: ask.Hi}); err != nil {
			return err
		}
	}

	theirs := make([]merkle.Leaf, len(a.Keys))
	for i, k := range a.Keys {
		theirs[i] = merkle.Leaf{Key: slices.Concat(a.Prefix, k), Sum: a.Sums[i]}
	}
	return s.compareRows(ctx, rest, theirs)
}

// queueRanges pushes key ranges onto the stack with their current local digests, so that the first is compared next.
func (s *syncSession) queueRanges(ranges ...rowkey.Range) error {
	return s.r.store.View(func(snap kv.Reader) error {
		for _, at := range slices.Backward(ranges) {
			s.stack = append(s.stack, rangeQuery{at, s.r.Rows.MerkleView(snap).Digest(at).Fingerprint()})
		}
		return nil
	})
}

// queueSubranges pushes each subrange onto the stack if its local digest differs from the peer's.
func (s *syncSession) queueSubranges(at rowkey.Range, a rangeAnswer) error {
	all := at.SplitAt(a.Starts)
	if len(a.Digests) != len(all) {
		return fmt.Errorf("%d digests for %d subranges: %w", len(a.Digests), len(all), replica.ErrMalformedRow)
	}
	return s.r.store.View(func(snap kv.Reader) error {
		for i, subrange := range slices.Backward(all) {
			if bytes.Compare(subrange.Lo, subrange.Hi) >= 0 {
				return fmt.Errorf("invalid subrange [%x, %x): %w", subrange.Lo, subrange.Hi, replica.ErrMalformedRow)
			}
			if mine := s.r.Rows.MerkleView(snap).Digest(subrange).Fingerprint(); mine != a.Digests[i] {
				s.stack = append(s.stack, rangeQuery{subrange, mine})
			}
		}
		return nil
	})
}

// compareRows compares the peer's row list for a key range with the local rows, one page at a time.
func (s *syncSession) compareRows(ctx context.Context, at rowkey.Range, theirs []merkle.Leaf) error {
	for {
		var mine []merkle.Leaf
		var next []byte
		err := s.r.store.View(func(snap kv.Reader) error {
			mine, next = s.r.Rows.MerkleView(snap).ListLeaves(at, s.r.limits.listPage)
			return nil
		})
		if err != nil {
			return err
		}

		n := len(theirs)
		if next != nil {
			n, _ = slices.BinarySearchFunc(theirs, next, func(l merkle.Leaf, k []byte) int {
				return bytes.Compare(l.Key, k)
			})
		}

		s.queueDifferences(mine, theirs[:n])
		if len(s.toPull)+len(s.toOffer) >= s.r.limits.flushRows || s.keyBytes >= s.r.limits.flushBytes {
			if err := s.transferRows(ctx); err != nil {
				return err
			}
		}
		if next == nil {
			return nil
		}
		theirs, at.Lo = theirs[n:], next
	}
}

// queueDifferences compares two sorted row lists, and queues each differing row to be pulled or offered.
func (s *syncSession) queueDifferences(mine, theirs []merkle.Leaf) {
	for len(mine) > 0 || len(theirs) > 0 {
		order := -1
		switch {
		case len(mine) == 0:
			order = 1
		case len(theirs) > 0:
			order = bytes.Compare(mine[0].Key, theirs[0].Key)
		}

		switch {
		case order < 0:
			s.toOffer = append(s.toOffer, mine[0].Key)
			s.keyBytes += len(mine[0].Key)
		case order == 0 && mine[0].Sum == theirs[0].Sum:
		default:
			s.toPull = append(s.toPull, theirs[0])
			s.keyBytes += len(theirs[0].Key)
		}

		if order <= 0 {
			mine = mine[1:]
		}
		if order >= 0 {
			theirs = theirs[1:]
		}
	}
}

// syncContext returns the context for one Bulk call of a sync session, which yields to clients' traffic.
func (r *Repairer) syncContext(ctx context.Context, peer rt.NodeID) (context.Context, context.CancelFunc) {
	timeout := r.Endpoint.Estimate(peer).ExtendTimeout(syncTimeout, answerBytesMax)
	return r.Env.WithTimeout(rpc.WithPriority(ctx, rpc.Background), timeout)
}
