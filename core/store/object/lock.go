package object

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
)

// ErrLocked means that a retention period or legal hold forbids the deletion or change of a version.
var ErrLocked = errors.New("the version is locked")

// LockState is the S3 Object Lock state of a version: its retention period and legal hold. The zero Lock does not
// prevent deletion.
type LockState struct {
	// Mode and Until are the retention mode and the retain-until date.
	Mode  bucket.RetentionMode `cbor:"1,keyasint,omitempty"`
	Until int64                `cbor:"2,keyasint,omitempty"` // ms since the Unix epoch
	// ComplianceEnd is the value that the compliance clock will have at Until. The compliance clock counts
	// cluster uptime and is immune to wall clock jumps. The retention expires only when both Until and
	// ComplianceEnd have passed.
	ComplianceEnd time.Duration `cbor:"3,keyasint,omitempty"`
	// LegalHold prevents deletion until the hold is removed.
	LegalHold bool `cbor:"4,keyasint,omitempty"`
	// HoldReleased is set if the legal hold was explicitly turned off.
	HoldReleased bool `cbor:"5,keyasint,omitempty"`
}

// RetainUntil returns the end of the retention period, in UTC.
func (l LockState) RetainUntil() time.Time { return time.UnixMilli(l.Until).UTC() }

// clockReading is a node's confirmed date and compliance clock, read at the same time.
type clockReading struct {
	wall       time.Time
	compliance time.Duration
}

func (s *Store) readClocks() clockReading {
	return clockReading{s.clock.Confirmed(), s.topology.RetentionTime()}
}

// isRetained reports whether the retention period is still in effect.
func (l LockState) isRetained(now clockReading) bool {
	return l.Mode != bucket.NoRetention && (now.wall.Before(l.RetainUntil()) || now.compliance < l.ComplianceEnd)
}

// checkDelete returns an error wrapping ErrLocked if the lock forbids deleting the version. bypass overrides
// a retention in governance mode.
func (l LockState) checkDelete(now clockReading, bypass bool) error {
	switch {
	case l.LegalHold:
		return fmt.Errorf("%w: it is on legal hold", ErrLocked)
	case l.isRetained(now) && !(bypass && l.Mode == bucket.Governance):
		return fmt.Errorf("%w: it is retained until %s (%v)", ErrLocked, l.RetainUntil().Format(time.RFC3339), l.Mode)
	}
	return nil
}

// checkRetentionChange returns an error wrapping ErrLocked if the retention may not be replaced by that of
// next. Without bypass, an active retention can only be extended.
func (l LockState) checkRetentionChange(next LockState, now clockReading, bypass bool) error {
	longer := next.Mode == l.Mode && next.Until >= l.Until && next.ComplianceEnd >= l.ComplianceEnd
	l.LegalHold = false
	if longer {
		return nil
	}
	return l.checkDelete(now, bypass)
}

// checkLockAllowsChange checks that the object lock permits replacing version state old with next. The coordinator
// calls it before proposing the change, and each replica calls it in the transaction that accepts the
// proposal.
//
// Errors: ErrNoSuchVersion, ErrLocked.
func (r *Tables) checkLockAllowsChange(k Key, old, next version) error {
	switch {
	case next.State == stateMoved:
		// A retry has given the same write a higher timestamp. The version lives on under that one, with its
		// lock.
		return nil
	case next.State == stateRemoved && !old.isListable():
		return fmt.Errorf("version of object %s: %w", quoteKey(k), ErrNoSuchVersion)
	}

	// A different ID in the same row replaces the null version, which destroys it just as a deletion would.
	var err error
	if next.State == stateRemoved || next.ID != old.ID {
		err = old.Lock.checkDelete(r.readClocks(), next.Bypass)
	} else {
		err = old.Lock.checkRetentionChange(next.Lock, r.readClocks(), next.Bypass)
	}
	if err != nil {
		err = fmt.Errorf("version %s of object %s: %w", old.s3VersionID(), quoteKey(k), err)
	}
	return err
}

// buildVersionLock returns the lock of a new version: l, plus the requested legal hold, and the requested retention
// unless l has one.
//
// Errors: quorum.ErrUnavailable while the compliance clock cannot measure the retention.
func (s *Store) buildVersionLock(l, asked LockState) (LockState, error) {
	l.LegalHold = l.LegalHold || asked.LegalHold
	if l.Mode != bucket.NoRetention || asked.Mode == bucket.NoRetention {
		return l, nil
	}
	l.Mode, l.Until = asked.Mode, asked.Until
	err := s.setComplianceEnd(&l)
	return l, err
}

// setComplianceEnd computes l.ComplianceEnd from the retain-until date.
//
// Errors: quorum.ErrUnavailable if the cluster's clocks cannot determine it.
func (s *Store) setComplianceEnd(l *LockState) error {
	reading, err := s.topology.RetentionEnd(l.RetainUntil())
	if err != nil {
		return fmt.Errorf("retention: %w: %w", quorum.ErrUnavailable, err)
	}
	l.ComplianceEnd = reading
	return nil
}

// SetRetention sets the retention of the version called name, or of the current version if name is empty.
// Only next.Mode and next.Until are used; zero values remove the retention. bypass permits shortening a
// retention in governance mode.
//
// Errors: as SetLegalHold.
func (s *Store) SetRetention(ctx context.Context, b bucket.BucketID, k Key, name string,
	next LockState, bypass bool) error {
	if next.Mode != bucket.NoRetention {
		if err := s.setComplianceEnd(&next); err != nil {
			return err
		}
	}
	return s.changeLock(ctx, b, k, name, func(v *version) {
		now := v.Lock
		v.Bypass, v.Lock = bypass, next
		v.Lock.LegalHold, v.Lock.HoldReleased = now.LegalHold, now.HoldReleased
		if next.Mode == now.Mode && next.Until >= now.Until {
			// Cluster downtime since the retention was set must not shorten it.
			v.Lock.ComplianceEnd = max(next.ComplianceEnd, now.ComplianceEnd)
		}
	})
}

// SetLegalHold turns the legal hold on or off for the version called name, or for the current version if name
// is empty.
//
// Errors: ErrNoSuchKey, ErrNoSuchVersion, ErrBadKey, ErrBadVersion, *DeleteMarkerError, ErrLocked,
// ErrConflict, *quorum.Error.
func (s *Store) SetLegalHold(ctx context.Context, b bucket.BucketID, k Key, name string, on bool) error {
	return s.changeLock(ctx, b, k, name, func(v *version) { v.Lock.LegalHold, v.Lock.HoldReleased = on, !on })
}

// changeLock applies change to the lock of a version and sets LockChanged. Errors and cost are as for
// amendMetadata.
func (s *Store) changeLock(ctx context.Context, b bucket.BucketID, k Key, name string, change func(*version)) error {
	return s.amendMetadata(ctx, b, k, name, true, func(v *version) {
		change(v)
		v.LockChanged = true
	})
}

// joinVersion merges two states of a version row. A state whose lock was changed wins over any state without
// a lock change, so that neither a late write of the null version nor a late stateMoved record can replace a
// locked version.
func (o objectRow) joinVersion(p objectRow) objectRow {
	j := o.Join(p)
	if o.Winner.LockChanged != p.Winner.LockChanged {
		if j.Winner = o.Winner; p.Winner.LockChanged {
			j.Winner = p.Winner
		}
	}
	return j
}
