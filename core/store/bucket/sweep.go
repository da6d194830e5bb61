package bucket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/store/internal/global"
	"granary/core/store/table/merkle"
)

// fullSweepInterval is the time between sweeps that examine every bucket name. The first sweep after a start does
// so to find the work of the previous process, and later ones restore a row that no replica could repair.
const fullSweepInterval = 24 * time.Hour

// sweeper finds interrupted changes of buckets, and has the store recover from them. Its fields are the state that one
// sweep leaves to the next. Only the task that calls run uses them, so they need no lock.
type sweeper struct {
	env   rt.Env
	store *Store

	fullSweepAt time.Duration
	// writeLocksDigest is the SettingsDigest at which all write locks were last examined.
	writeLocksDigest merkle.Digest
	unfinished       map[string]unfinishedChange // by bucket name
}

// acceptedNames holds the bucket names that the next sweep examines: those for which this node has accepted a record
// that may be unpublished, and those of locked buckets.
type acceptedNames struct {
	lock  rt.Locker
	names map[string]bool
}

// addRegister adds the name of a Paxos register, if it is that of a bucket.
func (a *acceptedNames) addRegister(key string) {
	if name, ok := strings.CutPrefix(key, namePrefix); ok {
		a.lock.Lock()
		defer a.lock.Unlock()
		a.names[name] = true
	}
}

// takeAll removes and returns all names, in order.
func (a *acceptedNames) takeAll() []string {
	a.lock.Lock()
	names := a.names
	a.names = map[string]bool{}
	a.lock.Unlock()
	return slices.Sorted(maps.Keys(names))
}

// run sweeps periodically until ctx ends.
func (s *sweeper) run(ctx context.Context) error {
	for s.env.Sleep(ctx, rt.JitterOnTick(s.env, "bucket/sweep", sweepInterval)) == nil {
		if err := s.sweepWriteLocks(ctx); err != nil && ctx.Err() == nil {
			s.env.Warn("failed to examine the write locks of buckets", "err", err)
		}
		if err := s.sweepNames(ctx); err != nil && ctx.Err() == nil {
			s.env.Warn("failed to recover from an interrupted change of a bucket", "err", err)
		}
	}
	return nil
}

// sweepWriteLocks passes the names of locked buckets to sweepNames. If a locked bucket has in fact been deleted, it
// records the deletion instead.
func (s *sweeper) sweepWriteLocks(ctx context.Context) error {
	// The rows of buckets with change feeds are flagged too, so an idle node must not read them in every sweep.
	digest, err := s.store.SettingsDigest()
	if err != nil {
		return err
	}
	if digest == s.writeLocksDigest {
		return nil
	}
	active, err := s.store.rows.writeLocks.FlaggedRows(s.store.tables.Store)
	if err != nil {
		return err
	}

	locked := 0
	for _, at := range active {
		row, err := global.ReadLocal(s.store.global, s.store.rows.writeLocks, string(at.Sort))
		if err != nil {
			return err
		}
		if row.State != writesLocked {
			continue
		}
		locked++
		if locked > s.env.BatchLimit("bucket: write locks per sweep", sweepMax) {
			return nil
		}
		if err := s.sweepWriteLock(ctx, BucketID(at.Sort), row); err != nil {
			return fmt.Errorf("bucket %q: %w", row.Name, err)
		}
	}
	s.writeLocksDigest = digest
	return nil
}

func (s *sweeper) sweepWriteLock(ctx context.Context, id BucketID, row writeLockRow) error {
	n, err := s.store.readPublishedRecord(row.Name)
	if err != nil {
		return err
	}
	if !n.isBucket(id) { // the bucket's row may only be late
		decided, err := s.store.readNameRecord(ctx, row.Name)
		if err != nil {
			return err
		}
		if !decided.orNewer(n).isBucket(id) {
			return s.store.recordDeletion(ctx, row.Name, id, row.Count)
		}
	}
	s.store.accepted.addRegister(namePrefix + row.Name)
	return nil
}

// sweepNames brings the rows of buckets into agreement with the records that this node accepted as a Paxos voter, and
// releases abandoned write locks.
func (s *sweeper) sweepNames(ctx context.Context) (err error) {
	if now := s.env.Now(); now >= s.fullSweepAt {
		err := s.store.registers.ScanAccepted(namePrefix, func(key string, _ []byte) bool {
			s.store.accepted.addRegister(key)
			return true
		})
		if err != nil {
			return err
		}
		s.fullSweepAt = now + fullSweepInterval
	}

	// A name is put back unless it is seen to be at rest, so the next sweep continues after an error. Only the lack
	// of a quorum ends this one: other errors, such as an unreadable row, may concern one bucket and last for good.
	attempts := 0
	for _, name := range s.store.accepted.takeAll() {
		if !errors.Is(err, quorum.ErrUnavailable) && attempts < s.env.BatchLimit("bucket: names per sweep", sweepMax) {
			atRest, failure := s.sweepName(ctx, name)
			if atRest {
				delete(s.unfinished, name)
				continue
			}
			attempts++
			if failure != nil {
				err = fmt.Errorf("bucket %q: %w", name, failure)
			}
		}
		s.store.accepted.addRegister(namePrefix + name)
	}
	return err
}

// sweepName reports whether a bucket name is at rest: its bucket is not locked, and both of this node's rows agree
// with the latest record that the node knows. Otherwise it takes the next step toward that state.
func (s *sweeper) sweepName(ctx context.Context, name string) (atRest bool, err error) {
	accepted, err := s.readAcceptedRecord(name)
	if err != nil {
		return false, err
	}
	published, err := s.store.readPublishedRecord(name)
	if err != nil {
		return false, err
	}
	if published.Stamp < accepted.Stamp { // a creation or deletion
		_, err = s.store.readNameRecord(ctx, name)
		return false, err
	}

	latest := accepted.orNewer(published)
	if !latest.Incarnation.Live {
		return true, nil
	}
	row, err := global.ReadLocal(s.store.global, s.store.rows.buckets, name)
	if err != nil {
		return false, err
	}
	agree := published.WriteLock == latest.WriteLock && row.versioning() == latest.Versioning &&
		(published.ObjectLock || !latest.ObjectLock)
	if agree && !latest.Locked {
		return true, nil
	}
	return false, s.recoverIfAbandoned(ctx, name, latest)
}

// readAcceptedRecord returns the last record of a name that this node accepted, which may not have been decided.
func (s *sweeper) readAcceptedRecord(name string) (accepted nameRecord, err error) {
	err = s.store.registers.ScanAccepted(namePrefix+name, func(key string, value []byte) bool {
		n, err := global.DecodeRegister[nameRecord](value, kindNameRecord)
		if err == nil && key == namePrefix+name {
			accepted = n
		}
		return false
	})
	return accepted, err
}
