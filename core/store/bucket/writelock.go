package bucket

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/rpc"
	"granary/core/store/internal/global"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

var kindWriteLock = codec.Register(0x53, 1, "write lock row")

// writeLockState indicates whether a bucket accepts writes. A bucket without a write lock row accepts them.
type writeLockState uint8

const (
	writesOpen    writeLockState = 0
	writesLocked  writeLockState = 1 // a deletion is checking that the bucket is empty
	bucketDeleted writeLockState = 2 // the bucket was deleted
)

// Known implements codec.Enum.
func (s writeLockState) Known() bool { return s <= bucketDeleted }

// writeLockRow holds the settings that replicas check in the transaction of every write to a bucket. It is
// replicated to every node, with the bucket ID as its sort key. Its changes are decided and numbered by the
// register of the bucket's name.
type writeLockRow struct {
	Count uint64         `cbor:"1,keyasint"`
	State writeLockState `cbor:"2,keyasint,omitempty"`
	Name  string         `cbor:"3,keyasint"`
	// Versioning is the bucket's versioning state. Object writes that assume another state are refused.
	Versioning Versioning `cbor:"4,keyasint,omitempty"`
	// Consumers is the set of services for which object changes are recorded.
	Consumers ChangeConsumers `cbor:"5,keyasint,omitempty"`
}

// Join implements crdt.Lattice. The row with the higher change count wins.
func (r writeLockRow) Join(o writeLockRow) writeLockRow {
	if r.Count < o.Count {
		return o
	}
	if r.Count == o.Count && r.State < o.State {
		return o
	}
	return r
}

// ErrWriteLocked is returned by replicas when a bucket refuses writes because it is being deleted or has been
// deleted. Other replicas may have stored the refused write, which then becomes visible if the bucket is
// unlocked.
var ErrWriteLocked = rpc.RegisterError("bucket.write_locked", errWriteLocked)

var errWriteLocked = &replica.Refusal{
	Code: "bucket-write-locked",
	Msg:  "the bucket is being deleted and does not accept writes",
}

// CheckWritable refuses a coordinator's write if the bucket is locked on this replica. reader must belong to the
// transaction of the write.
func (t *Tables) CheckWritable(reader *replica.Reader, b BucketID) error {
	g, _, err := t.writeLocks.Get(reader.ForPK(replica.GlobalPK()), b[:])
	if err == nil && g.State != writesOpen {
		return errWriteLocked
	}
	return err
}

// CheckObjectWritable is like CheckWritable, but for a new object version. It also refuses a write that
// assumes a different versioning state than the bucket's; see IsVersioningRefusal.
func (t *Tables) CheckObjectWritable(tx *replica.Tx, b BucketID, as Versioning) error {
	g, found, err := t.writeLocks.Get(tx.ForPK(replica.GlobalPK()), b[:])
	switch {
	case err != nil:
		return err
	case !found && tx.Unsynced():
		// The row may not have been copied here yet. A refusal would make the coordinator retry the write as
		// unversioned, which leaves a spurious null version.
		return nil
	case g.State != writesOpen:
		return errWriteLocked
	case g.Versioning != as:
		return VersioningRefusal(g.Versioning)
	}
	return nil
}

// VersioningRefusal returns the error with which a replica asks for a write to be repeated under the versioning state
// now.
func VersioningRefusal(now Versioning) error {
	return &replica.Refusal{
		Code: refusedVersioning + now.String(),
		Msg:  "the bucket's versioning state has just changed: retry the request",
	}
}

// refusedVersioning is the prefix of the refusal code for a write that assumed the wrong versioning state.
// The name of the replica's state follows, which coordinators of versions 0.1 and 0.2 adopt.
const refusedVersioning = "bucket-versioning-"

// ReadVersioning returns the versioning state that a quorum enforces for a bucket. Every change of that state reaches
// a write quorum of all partitions, so the read quorum of any one will do.
//
// Errors: *quorum.Error. Cost: one round trip.
func (t *Tables) ReadVersioning(ctx context.Context, tables *table.Tables, b BucketID) (Versioning, error) {
	result, err := table.ReadRange(ctx, tables, t.writeLocks, table.RangeRequest{
		Subject: "versioning state",
		PK:      replica.GlobalPK(),
		Start:   b[:],
		End:     append(b[:], 0),
		Max:     1,
	})
	if err != nil {
		return Unversioned, err
	}
	if len(result.Rows) == 0 {
		return Unversioned, nil
	}
	return result.Rows[0].Versioning, nil
}

// IsVersioningRefusal reports whether a write has failed with a VersioningRefusal.
func IsVersioningRefusal(err error) bool {
	var r *replica.Refusal
	return errors.As(err, &r) && strings.HasPrefix(r.Code, refusedVersioning)
}

// errLockChanged means that another node has concurrently changed the bucket's write lock.
var errLockChanged = errors.New("another node is changing the bucket")

// changeWriteRules atomically applies f to the register of a bucket's name, to change the write lock or
// another setting that governs writes, and returns the decided record. f can reject the change by returning
// an error. The caller must pass the record to publishWriteRules.
//
// f runs between the two phases of Paxos. If it reads rows from a quorum, its change therefore precedes every change
// that was begun after writing a row that f has missed.
//
// Errors: the error from f; ErrNoSuchBucket if the name no longer belongs to the bucket; *quorum.Error.
func (s *Store) changeWriteRules(ctx context.Context, name string, id BucketID,
	f func(now *nameRecord) error) (decided nameRecord, err error) {
	published, err := s.readPublishedRecord(name)
	if err != nil {
		return nameRecord{}, err
	}

	_, err = s.registers.Change(ctx, namePrefix+name, func(value []byte) ([]byte, error) {
		now, err := global.DecodeRegister[nameRecord](value, kindNameRecord)
		if err != nil {
			return nil, err
		}
		now = now.orNewer(published)
		if !now.Incarnation.Live {
			return nil, fmt.Errorf("bucket %q: %w", name, ErrNoSuchBucket)
		}
		if !now.isBucket(id) {
			return nil, fmt.Errorf("bucket %q: %w", name, ErrRecreated)
		}
		if err = f(&now); err != nil {
			return nil, err
		}
		now.WriteLock++
		decided = now
		return codec.Seal(kindNameRecord, 1, now)
	})
	return decided, err
}

// publishWriteRules writes a decided record to both rows of its bucket, on this node and on a write quorum of every
// partition. Every change of the record is published here, so that the replicas enforce what the bucket reports.
//
// Errors: *quorum.Error, which matches quorum.ErrUnknown.
func (s *Store) publishWriteRules(ctx context.Context, name string, n nameRecord) (*table.Barrier, error) {
	lock, err := s.rows.writeLocks.EncodeRow(n.Incarnation.ID, n.toWriteLockRow(name))
	if err != nil {
		return nil, err
	}
	row := n.toBucketRow()
	row.Versioning = n.versioningSetting()
	settings, err := s.rows.buckets.EncodeRow([]byte(name), row)
	if err != nil {
		return nil, err
	}

	rows := []replica.Row{lock, settings}
	subject := fmt.Sprintf("settings of bucket %q", name)
	barrier, err := s.tables.WriteToAll(ctx, subject, rows)
	if err == nil {
		err = s.tables.Apply(ctx, replica.GlobalPK(), rows)
	}
	return barrier, quorum.WrapPartialFailure(subject, err)
}

// setWriteRules changes the settings that govern writes to a bucket, as changeWriteRules does, and publishes them.
// It returns the barrier for reads that rely on them.
//
// Errors: quorum.ErrUnavailable if the bucket is locked for deletion; those of changeWriteRules.
func (s *Store) setWriteRules(ctx context.Context, b Bucket, f func(*nameRecord) error) (*table.Barrier, error) {
	n, err := s.changeWriteRules(ctx, b.Name, b.ID, func(now *nameRecord) error {
		if now.Locked {
			return fmt.Errorf("bucket %q: %w: it is being deleted", b.Name, quorum.ErrUnavailable)
		}
		return f(now)
	})
	if err != nil {
		return nil, err
	}
	return s.publishWriteRules(ctx, b.Name, n)
}

// lockWrites locks a bucket against writes on a write quorum of every partition. It returns the record with the
// lock, which is zero unless the lock is known to be decided, and the barrier for reads that rely on the lock. If the
// bucket was already locked, the record has the progress of the earlier deletion.
func (s *Store) lockWrites(ctx context.Context, b Bucket) (nameRecord, *table.Barrier, error) {
	n, err := s.changeWriteRules(ctx, b.Name, b.ID, func(now *nameRecord) error {
		now.Locked = true
		return s.checkNoPendingSuspension(ctx, b.Name, *now)
	})
	if err != nil {
		return nameRecord{}, nil, err
	}
	barrier, err := s.publishWriteRules(ctx, b.Name, n)
	return n, barrier, err
}

// unlockWrites releases a bucket's write lock if the lock still has the version count. Otherwise the lock belongs to
// another deletion, or has been released. The release of this lock is published, whoever has decided it.
func (s *Store) unlockWrites(ctx context.Context, b Bucket, count uint64) error {
	var found nameRecord
	release := func(now *nameRecord) error {
		found = *now
		if !now.Locked || now.WriteLock != count {
			return errLockChanged
		}
		now.unlock()
		return nil
	}

	// Every write that the lock refuses reads the register. Such a read can preempt this proposal and complete it, but
	// does not publish it.
	n, err := s.changeWriteRules(ctx, b.Name, b.ID, release)
	if errors.Is(err, quorum.ErrUnknown) {
		n, err = s.changeWriteRules(ctx, b.Name, b.ID, release)
	}
	if errors.Is(err, errLockChanged) {
		if found.Locked || found.WriteLock != count+1 {
			return nil
		}
		n, err = found, nil
	}
	if err == nil {
		_, err = s.publishWriteRules(ctx, b.Name, n)
	}
	return err
}

// unlock releases the write lock, and with it the progress of the deletion.
func (n *nameRecord) unlock() { n.Locked, n.Deletion = false, deletionProgress{} }

// toWriteLockRow returns the row through which replicas learn the bucket's lock state, versioning state and
// change consumers.
func (n nameRecord) toWriteLockRow(name string) writeLockRow {
	row := writeLockRow{
		Count:      n.WriteLock,
		Name:       name,
		Versioning: n.Versioning,
		Consumers:  n.Consumers,
	}
	if n.Locked {
		row.State = writesLocked
	}
	return row
}

// recordDeletion turns the write lock of a deleted bucket, which has the version count, into a permanent one.
func (s *Store) recordDeletion(ctx context.Context, name string, id BucketID, count uint64) error {
	row, err := s.rows.writeLocks.EncodeRow(id[:], writeLockRow{Count: count, State: bucketDeleted, Name: name})
	if err != nil {
		return err
	}
	return s.global.WriteEncoded(ctx, "write lock of bucket "+name, row)
}

// ConfirmExists checks with a quorum that some bucket has the name of b, and updates this node's copy. Call it after a
// write was refused with ErrWriteLocked. If the bucket has been recreated, it succeeds, and so will a retry of the
// client's request.
//
// Errors: ErrNoSuchBucket if no bucket has the name; *quorum.Error.
func (s *Store) ConfirmExists(ctx context.Context, b Bucket) error {
	n, err := s.readNameRecord(ctx, b.Name)
	if err == nil && !n.Incarnation.Live {
		err = fmt.Errorf("bucket %q: %w", b.Name, ErrNoSuchBucket)
	}
	return err
}
