package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
)

// A deletion is stored as a row, a tombstone. A GC round prepares the removal of tombstones in three steps: all
// replicas close a timestamp, exchange their rows up to it, and raise their watermarks to it. The purge mark
// follows after a delay. The state is kept for each hash prefix, the first two bytes of the hash of a partition
// key.

// GCState is a replica's garbage collection state for one hash prefix. Its marks are compared with the age of
// a row, which is the row's newest timestamp.
// Source: core/store/table/gc/DESIGN.md.
type GCState struct {
	Prefix layout.Prefix `cbor:"7,keyasint,omitempty"`
	// Closed is the closed timestamp. The replica accepts rows at or below it only by pulling them from an
	// in-sync replica, and only if the pull started after the timestamp was closed.
	Closed hlc.Stamp `cbor:"1,keyasint"`
	// Watermark is the GC watermark: all replicas had identical rows up to this timestamp.
	Watermark hlc.Stamp `cbor:"2,keyasint,omitempty"`
	// Purged is the purge mark: tombstones at or below this timestamp may have been removed.
	Purged hlc.Stamp `cbor:"3,keyasint,omitempty"`
	// Round identifies the GC round that last closed a timestamp. Only that round may raise the watermark. If
	// Round is 0, no round may.
	Round uint64 `cbor:"4,keyasint,omitempty"`
	// PendingPurge is the watermark that will become the next purge mark, and PendingSince is the compliance
	// clock reading at which its delay started. Only one watermark is pending at a time; otherwise frequent
	// GC rounds would keep restarting the delay.
	PendingPurge hlc.Stamp     `cbor:"5,keyasint,omitempty"`
	PendingSince time.Duration `cbor:"6,keyasint,omitempty"`
	// CopiedWatermark is the watermark adopted when the rows were copied from another replica. It is
	// hlc.StampMax during the copy and, if the copy is abandoned, until the next GC round.
	CopiedWatermark hlc.Stamp `cbor:"8,keyasint,omitempty"`
}

// PurgeMarkIsFinal reports whether this replica may delete data on the basis of its purge mark, which
// guarantees that every write up to the mark has reached all replicas and that requests from before the mark
// have ended. It is false for a replica that copied its rows and has not completed a GC round since, because
// that replica has not seen the objects replaced just before the copy.
func (s GCState) PurgeMarkIsFinal() bool { return s.Purged > s.CopiedWatermark }

var (
	kindGCState = codec.Register(0x20, 1, "GC state")
	// keyGCState is the key prefix of GCState records. It is followed by the 2-byte hash prefix.
	keyGCState = []byte(keyspace.GCState)
)

func gcStateKey(p layout.Prefix) []byte {
	return binary.BigEndian.AppendUint16(bytes.Clone(keyGCState), uint16(p))
}

// ReadGCState returns the garbage collection state of a hash prefix.
func ReadGCState(r kv.Reader, p layout.Prefix) (s GCState, err error) {
	s.Prefix = p
	if stored := r.Get(gcStateKey(p)); stored != nil {
		if s, err = codec.Load[GCState](stored, kindGCState); err != nil {
			err = fmt.Errorf("GC state of prefix %04x: %w", p, err)
		}
	}
	return s, err
}

// GCState returns the garbage collection state of the partition key's hash prefix.
func (r *Reader) GCState() (GCState, error) { return ReadGCState(r.kv, r.prefix) }

// PurgeMark returns the timestamp up to which tombstones under the partition key's hash prefix may have been
// removed.
func (r *Reader) PurgeMark() (hlc.Stamp, error) {
	s, err := r.GCState()
	return s.Purged, err
}

// EachGCState calls f for each stored GC state of the hash prefixes from first to last, in order, until f
// returns false.
func EachGCState(r kv.Reader, first, last layout.Prefix, f func(GCState) bool) (failed error) {
	if first > last {
		return nil
	}
	r.Ascend(gcStateKey(first), append(gcStateKey(last), 0), func(k, stored []byte) bool {
		s, err := codec.Load[GCState](stored, kindGCState)
		if err != nil {
			failed = fmt.Errorf("GC state %x: %w", k, err)
		}
		return err == nil && f(s)
	})
	return failed
}

// deleteGCStates deletes the GC states of hash prefixes whose rows are moving to other nodes, so that the
// absence of a moved row is not mistaken for a deletion.
func deleteGCStates(w kv.Writer, first, last layout.Prefix) {
	kv.DeleteRange(w, gcStateKey(first), append(gcStateKey(last), 0))
}

// checkGCStateRecord validates a stored GCState record. known is false if key belongs to another kind of record.
func checkGCStateRecord(key, value []byte) (known bool, err error) {
	prefix, ok := bytes.CutPrefix(key, keyGCState)
	if !ok {
		return false, nil
	}
	s, err := codec.Load[GCState](value, kindGCState)
	switch {
	case err != nil:
	case !bytes.Equal(key, gcStateKey(s.Prefix)):
		err = fmt.Errorf("GC state of prefix %04x is stored under %x", s.Prefix, prefix)
	case s.Purged > s.Watermark || s.Watermark > s.Closed:
		err = fmt.Errorf("GC state out of order: purge mark %v, GC watermark %v, closed timestamp %v", s.Purged,
			s.Watermark, s.Closed)
	}
	return true, err
}

// advancePurgeMark promotes the pending watermark to purge mark once the delay has elapsed, and starts the
// delay for the next watermark. now is a reading of the compliance clock.
func (s *GCState) advancePurgeMark(now, wait time.Duration) {
	if s.PendingSince > now { // the compliance clock lost its stored value
		s.PendingSince = now
	}
	if s.PendingPurge > 0 && now-s.PendingSince >= wait {
		s.Purged, s.PendingPurge = max(s.Purged, s.PendingPurge), 0
	}
	if s.PendingPurge == 0 && s.Watermark > s.Purged {
		s.PendingPurge, s.PendingSince = s.Watermark, now
	}
}

// changeGCState applies f to the GC state of a hash prefix, advances the purge mark if it is due, and stores
// the result.
func (s *Store) changeGCState(w kv.Writer, p layout.Prefix, f func(*GCState) error) (updated GCState, err error) {
	old, err := ReadGCState(w, p)
	updated = old
	updated.advancePurgeMark(s.complianceClock(), s.currentPurgeDelay())
	if err == nil {
		err = f(&updated)
	}
	if err != nil {
		return updated, err
	}

	updated.advancePurgeMark(s.complianceClock(), s.currentPurgeDelay())
	if !s.assertGCMarks(old, updated) {
		return old, rt.ErrAssertion
	}
	if updated == old {
		return updated, nil
	}
	if updated.Closed > old.Closed || updated.Round != old.Round {
		s.closed.recordClose(updated.Closed)
	}
	if updated.Watermark > old.Watermark {
		s.closed.steps.Add(1)
	}

	sealed, err := codec.Seal(kindGCState, 1, updated)
	if err == nil {
		w.Put(gcStateKey(p), sealed)
	}
	return updated, err
}

// assertGCMarks asserts the rules for a change of the GC marks. Every purge passes here first.
func (s *Store) assertGCMarks(old, updated GCState) bool {
	hasRisen := updated.Closed >= old.Closed && updated.Watermark >= old.Watermark && updated.Purged >= old.Purged
	return s.env.Always(hasRisen, "GC marks never decrease") &&
		s.env.Always(updated.Watermark <= updated.Closed, "the GC watermark covers only closed timestamps") &&
		s.env.Always(updated.Purged <= updated.Watermark, "tombstones are purged only up to the GC watermark")
}

// ChangeGCStates applies f to the GC states of the given hash prefixes in one transaction, as a step of a GC
// round.
//
// Errors: migration.ErrOldLayout, migration.ErrSyncing; errors from f.
func (s *Store) ChangeGCStates(ctx context.Context, version uint64, under []layout.Prefix,
	f func(*GCState) error) error {
	return s.kv.Update(ctx, func(w kv.Writer) error {
		if err := migration.AdmitIfNotMigrating(s.env, w, version); err != nil {
			return err
		}
		for _, p := range under {
			if _, err := s.changeGCState(w, p, f); err != nil {
				return fmt.Errorf("prefix %04x: %w", p, err)
			}
		}
		return nil
	})
}

// AdoptGCStates adopts the closed timestamps of the replica from which this node is copying rows. If copied
// is true, the copy is complete, and the watermarks and purge marks are adopted too. A GC round in progress
// can no longer complete on this replica.
//
// A copy does not bring the tombstones that its source has purged, so these marks must keep the deleted rows
// out in their place. The call with copied set to false precedes the first row.
//
// Errors: hlc.ErrAhead if a timestamp is ahead of the cluster's clocks; kv store errors.
func (s *Store) AdoptGCStates(ctx context.Context, all []GCState, copied bool) error {
	// Marks never decrease, so one from the future would make this replica refuse writes until then.
	for _, theirs := range all {
		if err := s.checkGCStamp(max(theirs.Closed, theirs.Watermark, theirs.Purged)); err != nil {
			return err
		}
	}

	return s.kv.Update(ctx, func(w kv.Writer) error {
		for _, theirs := range all {
			_, err := s.changeGCState(w, theirs.Prefix, func(g *GCState) error {
				// The copy removes tombstones up to the source's watermark before it adopts that watermark. For a
				// pull that is in flight, this is the same as a purge.
				if theirs.Watermark > g.Watermark {
					s.closed.steps.Add(1)
				}

				// Closing early is safe, since it only refuses old writes. But the copy changes the rows, so a
				// running round must not vouch for them, and no data may be freed on their basis
				// (PurgeMarkIsFinal).
				g.Closed = max(g.Closed, theirs.Closed)
				g.Round = 0
				g.CopiedWatermark = hlc.StampMax

				// The watermark claims that an old row which is missing here was deleted. That is true only
				// once all rows have arrived.
				missedPurge := copied && theirs.Purged > g.Watermark
				if copied {
					g.Watermark = max(g.Watermark, theirs.Watermark)
					g.Purged = max(g.Purged, theirs.Purged)
					g.CopiedWatermark = g.Watermark
				}

				// A conditional write may still be pending here whose row the others have since deleted and
				// purged. Completing it would bring the row back.
				if missedPurge {
					return s.dropPurgedProposals(w, theirs.Prefix, theirs.Purged)
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// AdoptPurgeMark adopts another replica's purge mark and removes the local tombstones up to it. This is safe
// because all replicas have seen these tombstones and the other replica has observed the purge delay. A
// replica that is not in sync ignores the call.
//
// Errors: hlc.ErrAhead if the mark is ahead of the cluster's clocks; kv store errors.
func (s *Store) AdoptPurgeMark(ctx context.Context, p layout.Prefix, at hlc.Stamp) error {
	if err := s.checkGCStamp(at); err != nil {
		return err
	}
	err := s.kv.Update(ctx, func(w kv.Writer) error {
		if !migration.InSync(s.env, w) {
			return errNotInSync
		}
		_, err := s.changeGCState(w, p, func(g *GCState) error {
			g.Closed = max(g.Closed, at)
			g.Watermark = max(g.Watermark, at)
			g.Purged = max(g.Purged, at)
			return nil
		})
		return err
	})

	// The tombstones are removed only now that the marks are durable, because the marks take over their task of
	// keeping out late copies of the deleted rows. A crash at this point merely leaves tombstones for the next
	// purge.
	for next := (PurgeCursor{Prefixes: []layout.Prefix{p}}); err == nil && len(next.Prefixes) > 0; {
		next, _, err = s.PurgeTombstones(ctx, next)
	}
	if errors.Is(err, errNotInSync) {
		return nil
	}
	return err
}

var errNotInSync = errors.New("not in sync")

// closedStampSummary is the in-memory summary of a node's closed timestamps, up to which garbage collection
// makes it refuse new writes. It lets most writes skip reading a GCState.
type closedStampSummary struct {
	env   rt.Env
	clock *hlc.Clock
	// max is an upper bound of all closed timestamps. Newer rows, the common case, are merged without reading
	// a GC state.
	max atomic.Uint64
	// steps is the number of times that a timestamp has been closed or a watermark raised or copied.
	steps atomic.Uint64
	// slack is added to the minimum timestamp that an unsynced replica reports, so that the coordinator's
	// retry is safely above the limit.
	slack hlc.Stamp
	// confirmedBirths is the newest birth timestamp that ConfirmRanges has examined since the process started.
	confirmedBirths atomic.Uint64
}

func newClosedStampSummary(env rt.Env, clock *hlc.Clock, keep time.Duration) *closedStampSummary {
	c := &closedStampSummary{env: env, clock: clock, slack: hlc.Stamp(0).Add(keep / 2)}
	c.max.Store(uint64(hlc.StampMax)) // until loadUpperBound has run
	return c
}

func (c *closedStampSummary) now() hlc.Stamp { return max(c.clock.Wall(), c.clock.Last()) }

func (c *closedStampSummary) upperBound() hlc.Stamp { return hlc.Stamp(c.max.Load()) }

// recordClose records a newly closed timestamp. It must be called inside the transaction that closes the
// timestamp.
func (c *closedStampSummary) recordClose(at hlc.Stamp) {
	c.steps.Add(1)
	for now := c.max.Load(); now < uint64(at) && !c.max.CompareAndSwap(now, uint64(at)); now = c.max.Load() {
	}
}

// loadUpperBound initializes the upper bound from the stored GC states. It must run at startup, before any
// write.
func (c *closedStampSummary) loadUpperBound(store kv.Store) error {
	var newest hlc.Stamp
	err := store.View(func(r kv.Reader) error {
		return EachGCState(r, 0, layout.Prefix(1<<16-1), func(s GCState) bool {
			newest = max(newest, s.Closed)
			return true
		})
	})
	if err == nil {
		c.max.Store(uint64(newest))
	}
	return err
}

// MaxClosedStamp returns an upper bound, across all hash prefixes, of the timestamps up to which this replica
// refuses new writes because of garbage collection.
func (s *Store) MaxClosedStamp() hlc.Stamp { return s.closed.upperBound() }

// GCStepCount returns how many times garbage collection has closed a timestamp or raised a watermark on this replica
// since the process started. A pull of rows compares it before and after to detect a concurrent step.
func (s *Store) GCStepCount() uint64 { return s.closed.steps.Load() }
