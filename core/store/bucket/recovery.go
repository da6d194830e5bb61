package bucket

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/internal/global"
)

// changeTimeout is how long a change of a bucket's record may stay unpublished, and a deletion may hold the write
// lock, before any node takes it to be abandoned.
const changeTimeout = 2 * time.Minute

// unfinishedChange is a version of a bucket's record that is not at rest, and the time since which it is known.
type unfinishedChange struct {
	id    BucketID
	count uint64
	since time.Duration
}

// recoverIfAbandoned calls recoverBucket once the latest record of a live bucket has been unfinished for changeTimeout.
func (s *sweeper) recoverIfAbandoned(ctx context.Context, name string, latest nameRecord) error {
	// The age of a change is the time for which this node has seen it, so no wrong wall clock can cut it short.
	change, seen := s.unfinished[name]
	if !seen || !latest.isBucket(change.id) || latest.WriteLock > change.count {
		change = unfinishedChange{count: latest.WriteLock, since: s.env.Now()}
		copy(change.id[:], latest.Incarnation.ID)
		s.unfinished[name] = change
	}
	if s.env.Now()-change.since < changeTimeout {
		return nil
	}

	count, err := s.store.recoverBucket(ctx, name, change)
	switch {
	case errors.Is(err, errLockChanged): // the author of the newer change may fail too
		s.unfinished[name] = unfinishedChange{change.id, count, s.env.Now()}
		return nil
	case errors.Is(err, ErrNoSuchBucket): // its deletion is unpublished
		_, err = s.store.readNameRecord(ctx, name)
	}
	return err
}

// recoverBucket ends an abandoned change, and publishes the result. It releases the write lock, withdraws a
// suspension of versioning that the bucket does not report, and completes any other change. It therefore never
// discards data, however old the change is.
//
// The decision goes through the name's register, so a deletion that is merely slow either wins there, or finds that
// its lock has changed.
//
// Errors: errLockChanged if the register has a later version, which is returned as count; those of changeWriteRules.
func (s *Store) recoverBucket(ctx context.Context, name string, change unfinishedChange) (count uint64, err error) {
	var notice Recovery
	n, err := s.changeWriteRules(ctx, name, change.id, func(now *nameRecord) error {
		count = now.WriteLock
		if count > change.count {
			return errLockChanged
		}
		row, err := s.readReportedRow(ctx, name, *now)
		if err != nil {
			return err
		}

		now.unlock()
		switch reported := row.versioning(); {
		case reported == Versioned && now.Versioning != Versioned:
			now.Versioning = Versioned
			notice.Outcome = SuspensionWithdrawn
		case now.ObjectLock && row.ObjectLock.Value == nil:
			notice.Outcome = ObjectLockCompleted
		case reported != now.Versioning:
			notice.Outcome = VersioningCompleted
		}
		notice.Bucket = name
		notice.Versioning = now.Versioning
		notice.id = change.id
		notice.count = count + 1
		return nil
	})

	// Even a change that has failed may be decided, and no later attempt could tell what it has repaired.
	if notice.Outcome != "" {
		s.env.Warn("recovered from an interrupted change of a bucket; check its settings", "bucket", name,
			"outcome", string(notice.Outcome), "versioning", notice.Versioning.String())
		s.recoveries.add(notice)
	}
	if err != nil {
		return count, err
	}
	s.env.Sometimes("an abandoned change of a bucket was recovered", true)
	_, err = s.publishWriteRules(ctx, name, n)
	return count, err
}

// RecoveryOutcome describes how an interrupted change of a bucket's settings was ended.
type RecoveryOutcome string

// The outcomes of a recovery.
const (
	// SuspensionWithdrawn means that versioning stays enabled, as the bucket has reported all along.
	SuspensionWithdrawn RecoveryOutcome = "suspension withdrawn"
	// VersioningCompleted means that the bucket now reports the requested state. It was not Versioned before.
	VersioningCompleted RecoveryOutcome = "versioning change completed"
	// ObjectLockCompleted means that object lock is now enabled, without a default retention.
	ObjectLockCompleted RecoveryOutcome = "object lock enabled"
)

// Recovery reports that this node has ended an interrupted change of a bucket's versioning or object lock, whose
// outcome the owner cannot know.
type Recovery struct {
	Bucket     string
	Outcome    RecoveryOutcome
	Versioning Versioning // the state after the recovery

	id    BucketID
	count uint64 // version of the resulting record
}

// recoveryLog holds the latest Recovery of each bucket name, in memory.
type recoveryLog struct {
	lock   rt.Locker
	byName map[string]Recovery
}

func (l *recoveryLog) add(r Recovery) {
	l.lock.Lock()
	defer l.lock.Unlock()
	l.byName[r.Bucket] = r
}

func (l *recoveryLog) list() (all []Recovery) {
	l.lock.Lock()
	defer l.lock.Unlock()
	for _, name := range slices.Sorted(maps.Keys(l.byName)) {
		all = append(all, l.byName[name])
	}
	return all
}

// Recoveries returns the recoveries since this node started, ordered by bucket name. It omits those whose bucket has
// had a later change of its record, such as a call of SetVersioning.
func (s *Store) Recoveries() []Recovery {
	return slices.DeleteFunc(s.recoveries.list(), func(r Recovery) bool {
		row, err := global.ReadLocal(s.global, s.rows.writeLocks, string(r.id[:]))
		return err == nil && row.Count > r.count
	})
}
