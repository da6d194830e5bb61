package bucket

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/internal/global"
	"granary/core/store/table/replica"
)

const (
	// namePrefix is the key prefix of the Paxos registers for bucket names.
	namePrefix = "bucket/"
	// sweepInterval is the mean time between sweeps for interrupted changes of buckets.
	sweepInterval = time.Minute
	// sweepMax limits the number of bucket names or write locks that one sweep handles.
	sweepMax = 100
)

var kindNameRecord = codec.Register(0x52, 1, "bucket name")

// nameRecord is the value of a bucket name's Paxos register: the name's latest creation or deletion, and the
// settings that govern writes. It is zero if the name was never used.
type nameRecord struct {
	Stamp       hlc.Stamp         `cbor:"1,keyasint"`
	Incarnation bucketIncarnation `cbor:"2,keyasint"`
	// WriteLock is the version of the bucket's write lock row, incremented on every change. Locked is set
	// while writes are blocked.
	WriteLock uint64 `cbor:"3,keyasint,omitempty"`
	Locked    bool   `cbor:"4,keyasint,omitempty"`
	// Versioning is the bucket's versioning state. Changing it increments WriteLock.
	Versioning Versioning `cbor:"5,keyasint,omitempty"`
	// ObjectLock is set once object lock is enabled, after which versioning cannot be suspended.
	ObjectLock bool `cbor:"6,keyasint,omitempty"`
	// Consumers is the set of consumers of the bucket's object changes. Changing it increments WriteLock.
	Consumers ChangeConsumers `cbor:"7,keyasint,omitempty"`
	// Deletion is the progress of an unfinished deletion. It is zero unless Locked is set.
	Deletion deletionProgress `cbor:"8,keyasint,omitzero"`
}

// toBucketRow converts the name record into a bucket row. For a live bucket, the row has the owner's initial
// grant. The row of a place also has its quota.
//
// The row has only the parts of the record that are permanent, so any node may publish it at any time. These include
// object lock, and the versioning that it implies.
func (n nameRecord) toBucketRow() bucketRow {
	row := bucketRow{Incarnation: crdt.LWW[bucketIncarnation]{Stamp: n.Stamp, Value: n.Incarnation}}
	grant := grantEntry{Stamp: n.Stamp, Value: n.Incarnation.ownerPermissions(), KeyEnd: n.Incarnation.OwnerEnd}
	switch {
	case n.Incarnation.PlaceBytes > 0:
		row.Grants = row.Grants.JoinKey(n.Incarnation.Owner, grant)
		quotaSetting.assign(&row, n.Stamp, Quota{Bytes: n.Incarnation.PlaceBytes})
	case n.Incarnation.Live:
		row.Grants = row.Grants.JoinKey(n.Incarnation.Owner, grant)
	}
	if n.ObjectLock {
		// Every configuration that SetObjectLock writes has a later timestamp.
		objectLockSetting.assign(&row, n.Stamp, &ObjectLock{})
		row.Versioning = n.versioningSetting()
	}
	return row
}

// isBucket reports whether the name belongs to the bucket with an ID.
func (n nameRecord) isBucket(id BucketID) bool {
	return n.Incarnation.Live && bytes.Equal(n.Incarnation.ID, id[:])
}

// orNewer returns the later of a register's record and a record that was published before the register was read. The
// register is behind only if the voters that decided the published record are lost: rows reach the other nodes by
// anti-entropy, but votes do not. Trusting the register would then let CreateBucket replace an existing bucket.
func (n nameRecord) orNewer(published nameRecord) nameRecord {
	if cmp.Or(cmp.Compare(published.Stamp, n.Stamp), cmp.Compare(published.WriteLock, n.WriteLock)) > 0 {
		return published
	}
	return n
}

// readPublishedRecord reconstructs the record of a bucket name from this node's rows.
func (s *Store) readPublishedRecord(name string) (nameRecord, error) {
	row, err := global.ReadLocal(s.global, s.rows.buckets, name)
	n := nameRecord{Stamp: row.Incarnation.Stamp, Incarnation: row.Incarnation.Value}
	b, live := s.toBucket(row, name)
	if err != nil {
		return n, err
	}
	if !live {
		return n, nil
	}
	lock, err := global.ReadLocal(s.global, s.rows.writeLocks, string(b.ID[:]))
	if n.Incarnation.Trash { // the row may not have reached this node
		lock = lock.Join(writeLockRow{Count: firstWriteLock, Versioning: Versioned})
	}
	n.WriteLock, n.Locked = lock.Count, lock.State != writesOpen
	n.Versioning = lock.Versioning
	n.Consumers = lock.Consumers
	n.ObjectLock = b.ObjectLock != nil
	return n, err
}

// RegisterStamp returns the greater of the timestamp and the change count in the Paxos register of a bucket
// name, which any later value must exceed. For an edit lock it returns the version, and for other registers 0. See
// paxos.Config.Stamp.
func RegisterStamp(key string, value []byte) hlc.Stamp {
	if IsEditLock(key) {
		lock, _ := global.DecodeRegister[clusterLockState](value, kindLock) // an invalid value has no version
		return hlc.Stamp(lock.Version)
	}
	if !strings.HasPrefix(key, namePrefix) {
		return 0
	}
	n, err := global.DecodeRegister[nameRecord](value, kindNameRecord)
	if err != nil {
		return 0
	}
	return max(n.Stamp, hlc.Stamp(n.WriteLock))
}

// errStampTooOld means that a change's timestamp does not exceed the name record's, so the change must be
// retried with a newer timestamp.
var errStampTooOld = errors.New("timestamp too early")

// changeNameRecord atomically updates the register of a bucket name and publishes the result. f returns the first
// record of the next incarnation, the current record, or an error to reject the change. decided is the record in
// the register, even if f rejects the change.
func (s *Store) changeNameRecord(ctx context.Context, name string,
	f func(now nameRecord) (nameRecord, error)) (decided nameRecord, err error) {
	published, err := s.readPublishedRecord(name)
	if err != nil {
		return nameRecord{}, err
	}

	decided = published
	for refused := false; ; {
		// Share links tell the buckets of one name apart by their creation times, so each change gets a millisecond of
		// its own. A clock that is ahead of the date may stay in one for seconds.
		stamp, err := s.clock.NowAfter(ctx, decided.Stamp.Add(time.Millisecond))
		if err != nil {
			return nameRecord{}, err
		}
		_, err = s.registers.Change(ctx, namePrefix+name, func(value []byte) ([]byte, error) {
			now, err := global.DecodeRegister[nameRecord](value, kindNameRecord)
			now = now.orNewer(published)
			decided = now
			if err != nil {
				return nil, err
			}

			next, err := f(now)
			refused = err != nil
			switch {
			case refused:
				return nil, err
			case next.Incarnation.equal(now.Incarnation):
				return value, nil
			case now.Stamp.Add(time.Millisecond) >= stamp:
				// Published rows are merged by timestamp, so their order must match the register's. Start
				// again with a higher one.
				return nil, errStampTooOld
			}
			next.Stamp = stamp
			if next.Incarnation.Live && next.Incarnation.Created == 0 {
				next.Incarnation.Created = stamp.Time().UnixMilli()
			}
			decided = next
			return codec.Seal(kindNameRecord, 1, next)
		})
		if errors.Is(err, errStampTooOld) {
			continue
		}

		// A refusal publishes too. It reveals a record whose author may have crashed before publishing it,
		// and the client's next request must find that record.
		isDefiniteRefusal := refused && !errors.Is(err, quorum.ErrUnavailable)
		if err == nil || isDefiniteRefusal {
			unpublished := s.publishName(ctx, name, decided)
			err = cmp.Or(err, quorum.WrapPartialFailure(fmt.Sprintf("bucket %q", name), unpublished))
		}
		return decided, err
	}
}

// readNameRecord reads the record of a bucket name from its Paxos register, and publishes it if this node's
// copy is out of date.
func (s *Store) readNameRecord(ctx context.Context, name string) (nameRecord, error) {
	value, err := s.registers.Read(ctx, namePrefix+name)
	if err != nil {
		return nameRecord{}, err
	}
	n, err := global.DecodeRegister[nameRecord](value, kindNameRecord)
	if err != nil {
		return nameRecord{}, err
	}
	if n.Stamp == 0 {
		return nameRecord{}, nil
	}
	return n, s.publishName(ctx, name, n)
}

// readLatestRecord is like readNameRecord, but allows for a register that is behind; see nameRecord.orNewer.
func (ns NameStore) readLatestRecord(ctx context.Context, name string) (nameRecord, error) {
	published, err := ns.s.readPublishedRecord(name)
	if err != nil {
		return nameRecord{}, err
	}
	decided, err := ns.s.readNameRecord(ctx, name)
	return decided.orNewer(published), err
}

// publishName writes a decided name record to the bucket's row: locally before it returns, and to the other
// nodes in the background. If that fails, the sweep on a node that accepted the record publishes it later.
func (s *Store) publishName(ctx context.Context, name string, n nameRecord) error {
	known, err := global.ReadLocal(s.global, s.rows.buckets, name)
	if err != nil {
		return err
	}
	if known.Incarnation.Stamp >= n.Stamp {
		return nil
	}

	row, err := s.rows.buckets.EncodeRow([]byte(name), n.toBucketRow())
	if err != nil {
		return err
	}
	if err := s.tables.Apply(ctx, replica.GlobalPK(), []replica.Row{row}); err != nil {
		return err
	}

	s.group.Go("publish bucket", func(ctx context.Context) error {
		if err := s.global.WriteEncoded(ctx, name, row); err != nil {
			s.env.Debug("failed to publish a bucket name; the sweep will retry", "bucket", name, "err", err)
		}
		return nil
	})
	return nil
}

// Start starts the background work: recovering from interrupted changes of buckets, and aborting running requests
// that are no longer authorized.
func (s *Store) Start() {
	s.group.Keep("check running requests", s.abortRevokedRequests)
	sweep := &sweeper{env: s.env, store: s, unfinished: map[string]unfinishedChange{}}
	s.group.Keep("sweep names", sweep.run)
}
