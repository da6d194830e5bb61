package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/quorum"
)

// RetentionMode is the S3 object lock retention mode. Greater values are stricter.
type RetentionMode uint8

// The retention modes.
const (
	NoRetention RetentionMode = 0
	// Governance mode lets users with the bypass permission delete a retained version.
	Governance RetentionMode = 1
	// Compliance mode lets no user delete a retained version, and the retention can only be extended.
	Compliance RetentionMode = 2
)

// Known implements codec.Enum.
func (m RetentionMode) Known() bool { return m <= Compliance }

var retentionModes = [...]string{"", "GOVERNANCE", "COMPLIANCE"}

// String returns the S3 name of the mode.
func (m RetentionMode) String() string { return retentionModes[min(int(m), len(retentionModes)-1)] }

// ParseRetentionMode returns the mode with the given S3 name. ok is false if the name is unknown.
func ParseRetentionMode(name string) (m RetentionMode, ok bool) {
	m = RetentionMode(max(slices.Index(retentionModes[:], name), 0))
	return m, m != NoRetention
}

// ObjectLock is the object lock configuration of a bucket. With object lock enabled, versions can have
// retention periods and legal holds.
type ObjectLock struct {
	// Mode is the mode of the default retention, which applies to new versions that are written without an
	// explicit retention.
	Mode RetentionMode `cbor:"1,keyasint,omitempty"`
	// Days or Years gives the length of the default retention. The other field is 0.
	Days  int `cbor:"2,keyasint,omitempty"`
	Years int `cbor:"3,keyasint,omitempty"`
}

// DefaultRetainUntil returns the default retain-until date of a version written at now.
func (l ObjectLock) DefaultRetainUntil(now time.Time) time.Time {
	return now.AddDate(l.Years, 0, l.Days)
}

// ErrVersioningRequired means that an operation would leave a bucket with object lock but without versioning.
var ErrVersioningRequired = errors.New("object lock requires versioning")

// SetObjectLock permanently enables object lock on a bucket and replaces its default retention.
//
// Errors: ErrVersioningRequired if versioning is not enabled; ErrRetentionTooLong; ErrNoSuchBucket;
// *quorum.Error.
// Cost: as any setting. Enabling object lock costs as much as SetVersioning.
func (s *Store) SetObjectLock(ctx context.Context, b Bucket, l ObjectLock) error {
	if err := s.checkRetentionDays(&b, l.retentionDays()); err != nil {
		return err
	}
	if b.ObjectLock == nil {
		_, err := s.setWriteRules(ctx, b, func(now *nameRecord) error {
			if now.Versioning != Versioned {
				return fmt.Errorf("bucket %q: %w: enable versioning first", b.Name, ErrVersioningRequired)
			}
			now.ObjectLock = true
			return nil
		})
		if err != nil {
			return err
		}
	}

	err := objectLockSetting.set(ctx, s, b, &l)
	if b.ObjectLock == nil { // the register has changed: versioning can no longer be suspended
		return quorum.WrapPartialFailure(fmt.Sprintf("object lock of bucket %q", b.Name), err)
	}
	return err
}
