package model

import (
	"errors"
	"fmt"
	"time"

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

// ClockReading is a node's confirmed date and compliance clock, read at the same time.
type ClockReading struct {
	Wall       time.Time
	Compliance time.Duration
	// Unconfirmed is the date that the wall clock shows. Only messages use it.
	Unconfirmed time.Time
}

// IsRetained reports whether the retention period is still in effect.
func (l LockState) IsRetained(now ClockReading) bool {
	return l.Mode != bucket.NoRetention && (now.Wall.Before(l.RetainUntil()) || now.Compliance < l.ComplianceEnd)
}

// CheckDelete returns an error wrapping ErrLocked if the lock forbids deleting the version. bypass overrides
// a retention in governance mode.
func (l LockState) CheckDelete(now ClockReading, bypass bool) error {
	switch {
	case l.LegalHold:
		return fmt.Errorf("%w: it is on legal hold", ErrLocked)
	case l.IsRetained(now) && !(bypass && l.Mode == bucket.Governance):
		return fmt.Errorf("%w: it is retained until %s (%v)%s", ErrLocked, l.RetainUntil().Format(time.RFC3339), l.Mode,
			l.explainExtension(now))
	}
	return nil
}

// explainExtension returns a clause that says why an active retention outlasts its date, or "" if it does not do so
// noticeably.
func (l LockState) explainExtension(now ClockReading) string {
	untilDate, runningTime := l.RetainUntil().Sub(now.Wall), l.ComplianceEnd-now.Compliance
	hasDatePassed := untilDate <= 0
	isRunningTimeKnown := now.Compliance > 0

	switch {
	case isRunningTimeKnown && (hasDatePassed || runningTime-untilDate > time.Hour):
		return fmt.Sprintf(", and until the cluster has run for another %v, because only its running time counts",
			max(runningTime.Round(time.Second), time.Second))
	case hasDatePassed:
		return ", and until most nodes have confirmed the cluster's running time"
	case now.Unconfirmed.After(l.RetainUntil()):
		return ", but the time for which the cluster was off does not count: see granary status"
	}
	return ""
}

// checkRetentionChange returns an error wrapping ErrLocked if the retention may not be replaced by that of
// next. Without bypass, an active retention can only be extended.
func (l LockState) checkRetentionChange(next LockState, now ClockReading, bypass bool) error {
	longer := next.Mode == l.Mode && next.Until >= l.Until && next.ComplianceEnd >= l.ComplianceEnd
	l.LegalHold = false
	if longer {
		return nil
	}
	return l.CheckDelete(now, bypass)
}

// CheckLockAllowsChange checks that the object lock permits replacing version state old with next. The coordinator
// calls it before proposing the change, and each replica calls it in the transaction that accepts the
// proposal.
//
// Errors: ErrNoSuchVersion, ErrLocked.
func (t *Tables) CheckLockAllowsChange(k Key, old, next Version) error {
	switch {
	case next.State == StateMoved:
		// A retry has given the same write a higher timestamp. The version lives on under that one, with its
		// lock.
		return nil
	case next.State == StateRemoved && !old.IsListable():
		return fmt.Errorf("version of object %s: %w", QuoteKey(k), ErrNoSuchVersion)
	}

	// A different ID in the same row replaces the null version, which destroys it just as a deletion would.
	var err error
	if next.State == StateRemoved || next.ID != old.ID {
		err = old.Lock.CheckDelete(t.ReadClocks(), next.Bypass)
	} else {
		err = old.Lock.checkRetentionChange(next.Lock, t.ReadClocks(), next.Bypass)
	}
	if err != nil {
		err = fmt.Errorf("version %s of object %s: %w", old.S3VersionID(), QuoteKey(k), err)
	}
	return err
}
