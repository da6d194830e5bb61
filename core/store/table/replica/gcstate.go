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
	"granary/core/rt"
)

// GCState is the state of garbage collection under one hash prefix, at one replica. The age of a row is its
// newest stamp.
// Source: core/store/table/gc/DESIGN.md.
type GCState struct {
	Prefix layout.Prefix `cbor:"7,keyasint,omitempty"`
	// Closed is the closed timestamp. Rows up to it come only by pulls that this replica began afterwards,
	// from replicas in sync.
	Closed hlc.Stamp `cbor:"1,keyasint"`
	// Watermark is the GC watermark: all replicas had the same rows up to it.
	Watermark hlc.Stamp `cbor:"2,keyasint,omitempty"`
	// Purged is the purge mark: tombstones up to it may be gone.
	Purged hlc.Stamp `cbor:"3,keyasint,omitempty"`
	// Round is the GC round that closed the timestamp last. It alone may raise the watermark. 0: none may.
	Round uint64 `cbor:"4,keyasint,omitempty"`
	// Waiting is the watermark that becomes the purge mark next, and Since is when it began to wait, by the
	// compliance clock. One watermark waits at a time. Else frequent rounds would start the wait again and
	// again.
	Waiting hlc.Stamp     `cbor:"5,keyasint,omitempty"`
	Since   time.Duration `cbor:"6,keyasint,omitempty"`
	// Copied is the watermark that came with a copy of another replica's rows; hlc.StampMax during the copy.
	Copied hlc.Stamp `cbor:"8,keyasint,omitempty"`
}

// Final reports whether this replica knows what the purge mark says: that everything up to it happened at all
// replicas, and that requests from before have ended. A replica that copied its rows does not know what was
// replaced just before the copy. It has to take part in a GC round first.
func (s GCState) Final() bool { return s.Purged > s.Copied }

var (
	kindGCState = codec.Register(0x20, 1, "state of garbage collection")
	// keyGCState begins the keys of GC states. The hash prefix follows, 2 bytes.
	keyGCState = []byte("\x01table/gc/")
)

func gcStateKey(p layout.Prefix) []byte {
	return binary.BigEndian.AppendUint16(bytes.Clone(keyGCState), uint16(p))
}

// ReadGCState returns the state of garbage collection under a hash prefix.
func ReadGCState(r kv.Reader, p layout.Prefix) (s GCState, err error) {
	s.Prefix = p
	if stored := r.Get(gcStateKey(p)); stored != nil {
		if s, err = codec.Load[GCState](stored, kindGCState); err != nil {
			err = fmt.Errorf("GC state of prefix %04x: %w", p, err)
		}
	}
	return s, err
}

// GCState returns the state of garbage collection under the partition key's hash prefix.
func (r *Reader) GCState() (GCState, error) { return ReadGCState(r.kv, r.prefix) }

// Purged returns the purge mark of the partition key's hash prefix.
func (r *Reader) Purged() (hlc.Stamp, error) {
	s, err := r.GCState()
	return s.Purged, err
}

// EachGCState calls f for the GC states of a range of prefixes, in order, until it returns false.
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

// forgetGCStates deletes the GC states of prefixes whose rows are about to move to other nodes. A row that is
// missing here is not deleted then.
func forgetGCStates(w kv.Writer, first, last layout.Prefix) {
	kv.DeleteRange(w, gcStateKey(first), append(gcStateKey(last), 0))
}

// checkGCState checks the record of a GC state. known is false if it is none.
func checkGCState(key, value []byte) (known bool, err error) {
	prefix, ok := bytes.CutPrefix(key, keyGCState)
	if !ok {
		return false, nil
	}
	s, err := codec.Load[GCState](value, kindGCState)
	switch {
	case err != nil:
	case !bytes.Equal(key, gcStateKey(s.Prefix)):
		err = fmt.Errorf("a GC state of prefix %04x at %x", s.Prefix, prefix)
	case s.Purged > s.Watermark || s.Watermark > s.Closed:
		err = fmt.Errorf("purge mark %v, GC watermark %v, closed timestamp %v", s.Purged, s.Watermark,
			s.Closed)
	}
	return true, err
}

// advance makes the waiting watermark the purge mark, once it has waited long enough. now is a reading of the
// compliance clock.
func (s *GCState) advance(now, wait time.Duration) {
	if s.Since > now { // the clock's record was lost
		s.Since = now
	}
	if s.Waiting > 0 && now-s.Since >= wait {
		s.Purged, s.Waiting = max(s.Purged, s.Waiting), 0
	}
	if s.Waiting == 0 && s.Watermark > s.Purged {
		s.Waiting, s.Since = s.Watermark, now
	}
}

// changeGCState changes the GC state of a prefix, and lets the purge mark advance.
func (s *Store) changeGCState(w kv.Writer, p layout.Prefix, f func(*GCState) error) (is GCState, err error) {
	was, err := ReadGCState(w, p)
	is = was
	is.advance(s.compliance(), s.wait())
	if err == nil {
		err = f(&is)
	}
	if err != nil {
		return is, err
	}
	is.advance(s.compliance(), s.wait())
	if is == was {
		return is, nil
	}
	if is.Closed > was.Closed || is.Round != was.Round {
		s.closings.add(is.Closed)
	}
	sealed, err := codec.Seal(kindGCState, 1, is)
	if err == nil {
		w.Put(gcStateKey(p), sealed)
	}
	return is, err
}

// ChangeGCStates changes the GC states of some prefixes for a step of a GC round.
//
// Errors: migration.ErrOldLayout, migration.ErrSyncing; those of f.
func (s *Store) ChangeGCStates(ctx context.Context, version uint64, under []layout.Prefix,
	f func(*GCState) error) error {
	return s.kv.Update(ctx, func(w kv.Writer) error {
		if err := migration.AdmitStable(s.env, w, version); err != nil {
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

// AdoptGCStates adopts the closed timestamps of another replica, whose rows this node copies. Once it has
// them, it adopts the watermarks and purge marks, too. A GC round in progress does not end here.
//
// Errors: hlc.ErrAhead if one of them is ahead of the clocks; those of the store.
func (s *Store) AdoptGCStates(ctx context.Context, all []GCState, copied bool) error {
	for _, theirs := range all {
		if err := s.checkMark(max(theirs.Closed, theirs.Watermark, theirs.Purged)); err != nil {
			return err
		}
	}
	return s.kv.Update(ctx, func(w kv.Writer) error {
		for _, theirs := range all {
			_, err := s.changeGCState(w, theirs.Prefix, func(g *GCState) error {
				g.Closed, g.Round, g.Copied = max(g.Closed, theirs.Closed), 0, hlc.StampMax
				if copied {
					g.Watermark, g.Purged = max(g.Watermark, theirs.Watermark), max(g.Purged, theirs.Purged)
					g.Copied = g.Watermark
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

// AdoptPurge adopts the purge mark of another replica, and removes the tombstones up to it: all replicas have
// known them, and the other one has waited. A replica that is not in sync ignores it.
//
// Errors: hlc.ErrAhead if it is ahead of the clocks; those of the store.
func (s *Store) AdoptPurge(ctx context.Context, p layout.Prefix, at hlc.Stamp) error {
	if err := s.checkMark(at); err != nil {
		return err
	}
	err := s.kv.Update(ctx, func(w kv.Writer) error {
		if !migration.InSync(s.env, w) {
			return errNotInSync
		}
		_, err := s.changeGCState(w, p, func(g *GCState) error {
			g.Closed, g.Watermark, g.Purged = max(g.Closed, at), max(g.Watermark, at), max(g.Purged, at)
			return nil
		})
		return err
	})
	for next := []byte(nil); err == nil; {
		if next, err = s.Purge(ctx, p, next); next == nil {
			return err
		}
	}
	if errors.Is(err, errNotInSync) {
		return nil
	}
	return err
}

var errNotInSync = errors.New("not in sync")

// closings has what a node keeps in memory of its closed timestamps.
type closings struct {
	env   rt.Env
	clock *hlc.Clock
	// max is a bound of all closed timestamps. Newer rows, which are almost all, need not read a GC state.
	max atomic.Uint64
	// count is how often a timestamp was closed.
	count atomic.Uint64
	// slack is added to the stamp that an unsynced replica asks for, so that the retry is clearly new enough.
	slack hlc.Stamp
}

func newClosings(env rt.Env, clock *hlc.Clock, keep time.Duration) *closings {
	c := &closings{env: env, clock: clock, slack: hlc.Stamp(0).Add(keep / 2)}
	c.max.Store(uint64(hlc.StampMax)) // until they are read
	return c
}

func (c *closings) now() hlc.Stamp { return max(c.clock.Wall(), c.clock.Last()) }

func (c *closings) bound() hlc.Stamp { return hlc.Stamp(c.max.Load()) }

// add notes that a timestamp is about to be closed, in the transaction that does it.
func (c *closings) add(at hlc.Stamp) {
	c.count.Add(1)
	for now := c.max.Load(); now < uint64(at) && !c.max.CompareAndSwap(now, uint64(at)); now = c.max.Load() {
	}
}

// load computes the bound after a start, before anything is written.
func (c *closings) load(store kv.Store) error {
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

// ClosedMax returns an upper bound of this replica's closed timestamps under all prefixes.
func (s *Store) ClosedMax() hlc.Stamp { return s.closings.bound() }

// Closings returns how often this replica has closed a timestamp.
func (s *Store) Closings() uint64 { return s.closings.count.Load() }
