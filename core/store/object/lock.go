package object

import (
	"context"
	"fmt"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
)

// retentionClock measures retention periods with both the wall clock and the cluster's compliance clock.
type retentionClock struct {
	clock    *hlc.Clock
	topology Topology
}

func (c retentionClock) readClocks() model.ClockReading {
	return model.ClockReading{
		Wall:        c.clock.Confirmed(),
		Compliance:  c.topology.RetentionTime(),
		Unconfirmed: c.clock.Corrected(),
	}
}

// applyDefaultRetention returns the lock that a write requests. If that has no retention, the bucket's default
// retention applies, and starts now.
// In a bucket that is in use, the default also replaces a weaker retention from a backup.
func (s *Store) applyDefaultRetention(w objectWrite) LockState {
	l, config := w.Lock, w.objectLock
	hasRequestedRetention := l.Mode != bucket.NoRetention && w.restoreMode == ""
	if hasRequestedRetention || w.restoreMode == RestoreExact {
		return l
	}
	if config != nil && config.Mode != bucket.NoRetention {
		if now := s.clock.Estimate(); !exceedsDefaultRetention(l, config, now) {
			l.Mode, l.Until = config.Mode, config.DefaultRetainUntil(now).UnixMilli()
		}
	}
	return l
}

// exceedsDefaultRetention reports whether the retention of l is stronger than a bucket's default. A version has only
// one retention, and combining the mode of one with the date of the other would lock it longer than anybody chose.
func exceedsDefaultRetention(l LockState, config *bucket.ObjectLock, now time.Time) bool {
	if l.Mode == config.Mode {
		return l.RetainUntil().After(config.DefaultRetainUntil(now))
	}
	return l.Mode == bucket.Compliance && l.RetainUntil().After(now)
}

// buildVersionLock returns the lock of a new version: l, plus the requested legal hold, and the requested retention
// unless l has one.
//
// Errors: quorum.ErrUnavailable while the compliance clock cannot measure the retention.
func (c retentionClock) buildVersionLock(l, asked LockState) (LockState, error) {
	l.LegalHold = l.LegalHold || asked.LegalHold
	l.HoldReleased = !l.LegalHold && (l.HoldReleased || asked.HoldReleased)
	if l.Mode != bucket.NoRetention || asked.Mode == bucket.NoRetention {
		return l, nil
	}
	l.Mode, l.Until = asked.Mode, asked.Until
	err := c.setComplianceEnd(&l)
	return l, err
}

// setComplianceEnd computes l.ComplianceEnd from the retain-until date.
//
// Errors: quorum.ErrUnavailable if the cluster's clocks cannot determine it.
func (c retentionClock) setComplianceEnd(l *LockState) error {
	reading, err := c.topology.RetentionEnd(l.RetainUntil())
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
		if err := s.retention.setComplianceEnd(&next); err != nil {
			return err
		}
	}
	return s.changeLock(ctx, b, k, name, func(v *model.Version) {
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
	return s.changeLock(ctx, b, k, name, func(v *model.Version) { v.Lock.LegalHold, v.Lock.HoldReleased = on, !on })
}

// changeLock applies change to the lock of a version and sets LockChanged. Errors and cost are as for
// amendMetadata.
func (s *Store) changeLock(ctx context.Context, b bucket.BucketID, k Key, name string,
	change func(*model.Version)) error {
	return s.amendMetadata(ctx, b, k, name, true, func(v *model.Version) {
		change(v)
		v.LockChanged = true
	})
}
