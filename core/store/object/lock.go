package object

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
)

// ErrLocked means that a version must stay as it is: it is retained, or on legal hold.
var ErrLocked = errors.New("the version is locked")

// Lock keeps a version from being deleted. The zero Lock does not.
type Lock struct {
	// Mode and Until are the retention.
	Mode  bucket.RetentionMode `cbor:"1,keyasint,omitempty"`
	Until int64                `cbor:"2,keyasint,omitempty"` // ms since the Unix epoch
	// Reading is that of the compliance clock at that date. The retention is over when both have passed.
	Reading time.Duration `cbor:"3,keyasint,omitempty"`
	// Hold is a legal hold, which has no end.
	Hold bool `cbor:"4,keyasint,omitempty"`
	// Released says that the legal hold was taken off.
	Released bool `cbor:"5,keyasint,omitempty"`
}

// overflowedReading is the Reading that earlier builds stored for any date, because of an integer overflow.
// New retentions stay below it.
const overflowedReading = time.Duration(math.MaxInt64)

// reading returns the compliance clock's reading at the end of the retention. It is zero if the stored one
// has overflowed, so that the date alone decides.
func (l Lock) reading() time.Duration {
	if l.Reading == overflowedReading {
		return 0
	}
	return l.Reading
}

// Date is the end of the retention, in UTC.
func (l Lock) Date() time.Time { return time.UnixMilli(l.Until).UTC() }

// moment is what a node's clocks show.
type moment struct {
	wall       time.Time
	compliance time.Duration
}

func (s *Store) now() moment {
	return moment{s.env.Wall(), s.topology.RetentionTime()}
}

// retains reports whether the retention is not over.
func (l Lock) retains(now moment) bool {
	return l.Mode != bucket.NoRetention && (now.wall.Before(l.Date()) || now.compliance < l.reading())
}

// mayGo returns why a version with this lock must not be deleted. bypass ends a retention in governance mode.
//
// Errors: ErrLocked.
func (l Lock) mayGo(now moment, bypass bool) error {
	switch {
	case l.Hold:
		return fmt.Errorf("%w: it is on legal hold", ErrLocked)
	case l.retains(now) && !(bypass && l.Mode == bucket.Governance):
		return fmt.Errorf("%w: it is retained until %s (%v)", ErrLocked, l.Date().Format(time.RFC3339),
			l.Mode)
	}
	return nil
}

// mayBecome returns why the retention must not be replaced by that of next. Without bypass it can only be
// made longer.
//
// Errors: ErrLocked.
func (l Lock) mayBecome(next Lock, now moment, bypass bool) error {
	longer := next.Mode == l.Mode && next.Until >= l.Until && next.reading() >= l.reading()
	l.Hold = false
	if longer {
		return nil
	}
	return l.mayGo(now, bypass)
}

// mayReplace returns why the row of a version must not be replaced by another state of it. The coordinator
// asks before it proposes that, and each replica in the transaction that accepts it.
//
// Errors: ErrNoSuchVersion, ErrLocked.
func (r *Rows) mayReplace(k Key, old, next version) error {
	switch {
	case next.State == moved:
		return nil
	case next.State == removed && !old.kept():
		return fmt.Errorf("version of object %s: %w", quote(k), ErrNoSuchVersion)
	}
	var err error
	if next.State == removed || next.ID != old.ID {
		err = old.Lock.mayGo(r.now(), next.Bypass)
	} else {
		err = old.Lock.mayBecome(next.Lock, r.now(), next.Bypass)
	}
	if err != nil {
		err = fmt.Errorf("version %s of object %s: %w", old.name(), quote(k), err)
	}
	return err
}

// lockOf returns the lock of a new version: l, plus the requested legal hold, and the requested retention
// unless l has one.
//
// Errors: quorum.ErrUnavailable while the compliance clock cannot measure the retention.
func (s *Store) lockOf(l, asked Lock) (Lock, error) {
	l.Hold = l.Hold || asked.Hold
	if l.Mode != bucket.NoRetention || asked.Mode == bucket.NoRetention {
		return l, nil
	}
	l.Mode, l.Until = asked.Mode, asked.Until
	err := s.measure(&l)
	return l, err
}

// measure sets the reading of the compliance clock at the end of a retention.
//
// Errors: quorum.ErrUnavailable while the clocks do not tell.
func (s *Store) measure(l *Lock) error {
	reading, err := s.topology.RetentionEnd(l.Date())
	if err != nil {
		return fmt.Errorf("retention: %w: %w", quorum.ErrUnavailable, err)
	}
	l.Reading = min(reading, overflowedReading-1)
	return nil
}

// SetRetention changes until when a version is retained; the object as it is if name is empty. Of next, Mode
// and Until count; without them the retention ends. bypass allows to shorten one in governance mode.
//
// Errors: ErrLocked; those of changeLock.
func (s *Store) SetRetention(ctx context.Context, b bucket.BucketID, k Key, name string,
	next Lock, bypass bool) error {
	if next.Mode != bucket.NoRetention {
		if err := s.measure(&next); err != nil {
			return err
		}
	}
	return s.changeLock(ctx, b, k, name, func(v *version) {
		now := v.Lock
		v.Bypass, v.Lock = bypass, next
		v.Lock.Hold, v.Lock.Released = now.Hold, now.Released
		if next.Mode == now.Mode && next.Until >= now.Until {
			// The cluster may have been off since. That does not make a retention shorter.
			v.Lock.Reading = max(next.Reading, now.reading())
		}
	})
}

// SetHold puts a version on legal hold, or ends that; the object as it is if name is empty.
//
// Errors: those of changeLock.
func (s *Store) SetHold(ctx context.Context, b bucket.BucketID, k Key, name string, on bool) error {
	return s.changeLock(ctx, b, k, name, func(v *version) { v.Lock.Hold, v.Lock.Released = on, !on })
}

// changeLock changes the lock of a version.
//
// Errors: ErrNoSuchKey, ErrNoSuchVersion, ErrBadKey, ErrBadVersion, *DeleteMarker, ErrLocked, ErrConflict,
// *quorum.Error.
// Cost: as amend.
func (s *Store) changeLock(ctx context.Context, b bucket.BucketID, k Key, name string,
	change func(*version)) error {
	return s.amend(ctx, b, k, name, true, func(v *version) {
		change(v)
		v.Guarded = true
	})
}

// joinVersion joins the rows of a version. Once its lock was changed, no write from before replaces it: not
// that of a null version which few replicas had, nor the news that the version moved.
func (o objectRow) joinVersion(p objectRow) objectRow {
	j := o.Join(p)
	if o.Winner.Guarded != p.Winner.Guarded {
		if j.Winner = o.Winner; p.Winner.Guarded {
			j.Winner = p.Winner
		}
	}
	return j
}
