package bucket

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/quorum"
)

// RetentionMode says how strictly a version is retained. A greater one is stricter.
type RetentionMode uint8

// The modes of retention.
const (
	NoRetention RetentionMode = 0
	// Governance: those who may bypass it can delete the version.
	Governance RetentionMode = 1
	// Compliance: nobody can, and the retention can only be made longer.
	Compliance RetentionMode = 2
)

var retentionModes = [...]string{"", "GOVERNANCE", "COMPLIANCE"}

// String returns the mode as S3 names it.
func (m RetentionMode) String() string { return retentionModes[min(int(m), len(retentionModes)-1)] }

// ParseRetentionMode returns the mode that S3 gives a name; ok is false if there is none.
func ParseRetentionMode(name string) (m RetentionMode, ok bool) {
	for _, m := range []RetentionMode{Governance, Compliance} {
		if name == m.String() {
			return m, true
		}
	}
	return NoRetention, false
}

// ObjectLock is the object lock of a bucket: its versions may have retentions and legal holds.
type ObjectLock struct {
	// Mode is that of the default retention, which new versions get unless their writer names one.
	Mode RetentionMode `cbor:"1,keyasint,omitempty"`
	// Days or Years is how long it lasts. The other one is 0.
	Days  int `cbor:"2,keyasint,omitempty"`
	Years int `cbor:"3,keyasint,omitempty"`
}

// Until returns the end of the default retention of a version that is written now.
func (l ObjectLock) Until(now time.Time) time.Time { return now.AddDate(l.Years, 0, l.Days) }

// ErrVersionsNeeded means that a bucket must keep versions, because of its object lock.
var ErrVersionsNeeded = errors.New("object lock needs versions")

// SetObjectLock enables the object lock of a bucket, for good, and replaces its default retention. Of two
// concurrent changes of that one wins. Rounds: 2. To enable it costs as much as SetVersioning.
//
// Errors: ErrVersionsNeeded if the bucket does not keep versions; ErrRetentionTooLong; ErrNoSuchBucket;
// *quorum.Error.
func (s *Store) SetObjectLock(ctx context.Context, b Bucket, l ObjectLock) error {
	if err := s.checkRetentionDays(&b, l.days()); err != nil {
		return err
	}
	if b.ObjectLock == nil {
		n, err := s.changeOpen(ctx, b, func(now *nameRecord) error {
			if now.Versioning != Versioned {
				return fmt.Errorf("bucket %q: %w: enable them first", b.Name, ErrVersionsNeeded)
			}
			now.ObjectLock = true
			return nil
		})
		if err == nil { // whoever enabled versions may have been interrupted
			err = s.publishWriteRules(ctx, b, n)
		}
		if err != nil {
			return err
		}
	}
	err := objectLockSetting.set(ctx, s, b, &l)
	if b.ObjectLock == nil { // the bucket can no longer suspend its versions
		return quorum.Incomplete(fmt.Sprintf("object lock of bucket %q", b.Name), err)
	}
	return err
}
