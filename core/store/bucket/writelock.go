package bucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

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
	if r.Count < o.Count || r.Count == o.Count && r.State < o.State {
		return o
	}
	return r
}

// ErrWriteLocked is returned by replicas when a bucket refuses writes because it is being deleted or has been
// deleted. Other replicas may have stored the refused write, which then becomes visible if the bucket is
// unlocked.
var ErrWriteLocked = rpc.RegisterError("bucket.write_locked", errWriteLocked)

var errWriteLocked = &replica.Refusal{Code: "bucket-write-locked",
	Msg: "the bucket is being deleted and does not accept writes"}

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
// assumes a different versioning state than the bucket's; see RequiredVersioning.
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
		return &replica.Refusal{Code: refusedVersioning + g.Versioning.String(),
			Msg: "the bucket's versioning state has just changed: retry the request"}
	}
	return nil
}

// refusedVersioning is the prefix of the refusal code for a write that assumed the wrong versioning state.
// The name of the correct state follows.
const refusedVersioning = "bucket-versioning-"

// RequiredVersioning returns the versioning state with which a write refused by CheckObjectWritable must be retried.
// ok is false for any other error.
func RequiredVersioning(err error) (as Versioning, ok bool) {
	var r *replica.Refusal
	if !errors.As(err, &r) {
		return 0, false
	}
	name, ok := strings.CutPrefix(r.Code, refusedVersioning)
	as = Versioning(slices.Index(versionings[:], name))
	return as, ok && int(as) < len(versionings)
}

// errLockChanged means that another node has concurrently changed the bucket's write lock.
var errLockChanged = errors.New("another node is changing the bucket")

// changeWriteRules atomically applies f to the register of a bucket's name, to change the write lock or
// another setting that governs writes, and returns the decided record. f can reject the change by returning
// an error.
//
// Errors: the error from f; ErrNoSuchBucket if the name no longer belongs to the bucket; *quorum.Error.
func (s *Store) changeWriteRules(ctx context.Context, name string, id BucketID,
	f func(now *nameRecord) error) (decided nameRecord, err error) {
	published, err := s.readPublishedRecord(name)
	if err != nil {
		return nameRecord{}, err
	}

	_, err = s.registers.Change(ctx, namePrefix+name, func(value []byte) ([]byte, error) {
		now, err := decodeNameRecord(value)
		if err != nil {
			return nil, err
		}
		now = now.orNewer(published)
		if !now.Incarnation.Live || !bytes.Equal(now.Incarnation.ID, id[:]) {
			return nil, fmt.Errorf("bucket %q: %w", name, ErrNoSuchBucket)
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

// changeWriteRulesIfUnlocked atomically changes the settings that govern writes to a bucket, such as its
// versioning state, unless the bucket is locked for deletion.
//
// Errors: quorum.ErrUnavailable if it is locked.
func (s *Store) changeWriteRulesIfUnlocked(ctx context.Context, b Bucket, f func(*nameRecord) error) (nameRecord,
	error) {
	return s.changeWriteRules(ctx, b.Name, b.ID, func(now *nameRecord) error {
		if now.Locked {
			return fmt.Errorf("bucket %q: %w: it is being deleted", b.Name, quorum.ErrUnavailable)
		}
		return f(now)
	})
}

// lockWrites locks a bucket against writes on a write quorum of every partition. It returns the record with the
// lock, which is zero unless the lock is known to be decided, and the barrier for reads that rely on the lock. If the
// bucket was already locked, the record has the progress of the earlier deletion.
func (s *Store) lockWrites(ctx context.Context, b Bucket) (nameRecord, *table.Barrier, error) {
	n, err := s.changeWriteRules(ctx, b.Name, b.ID, func(now *nameRecord) error {
		now.Locked = true
		return nil
	})
	if err != nil {
		return nameRecord{}, nil, err
	}
	row, err := s.rows.writeLocks.EncodeRow(b.ID[:], n.toWriteLockRow(b.Name))
	if err != nil {
		return nameRecord{}, nil, err
	}
	lock, err := s.tables.WriteToAll(ctx, fmt.Sprintf("write lock of bucket %q", b.Name), []replica.Row{row})
	return n, lock, err
}

// unlockWrites releases a bucket's write lock if the lock still has the version count.
func (s *Store) unlockWrites(ctx context.Context, name string, id BucketID, count uint64) error {
	n, err := s.changeWriteRules(ctx, name, id, func(now *nameRecord) error {
		if !now.Locked || now.WriteLock != count {
			return errLockChanged
		}
		now.Locked, now.Deletion = false, deletionProgress{}
		return nil
	})
	if errors.Is(err, errLockChanged) {
		// The node that changed the lock may have failed before it wrote the row. Sweeps would then try the row's
		// outdated version forever, so publish the current one.
		if n, err = s.readNameRecord(ctx, name); err == nil && !bytes.Equal(n.Incarnation.ID, id[:]) {
			return nil
		}
	}
	if err != nil {
		return err
	}
	return s.setWriteLock(ctx, id, n.toWriteLockRow(name))
}

// toWriteLockRow returns the row through which replicas learn the bucket's lock state, versioning state and
// change consumers.
func (n nameRecord) toWriteLockRow(name string) writeLockRow {
	row := writeLockRow{Count: n.WriteLock, Name: name, Versioning: n.Versioning,
		Consumers: n.Consumers}
	if n.Locked {
		row.State = writesLocked
	}
	return row
}

func (s *Store) setWriteLock(ctx context.Context, id BucketID, g writeLockRow) error {
	row, err := s.rows.writeLocks.EncodeRow(id[:], g)
	if err != nil {
		return err
	}
	return s.global.WriteEncoded(ctx, "write lock of bucket "+g.Name, row)
}

// deletionTimeout is how long a bucket deletion may hold the write lock before other nodes release it.
const deletionTimeout = 2 * time.Minute

// lockedBucket records the version of a write lock that a sweep found, and when it was first seen.
type lockedBucket struct {
	count uint64
	since time.Duration
}

// releaseAbandonedWriteLocks releases write locks left by interrupted bucket deletions. If the bucket was in fact
// deleted, it records the deletion instead.
func (s *Store) releaseAbandonedWriteLocks(ctx context.Context) error {
	// The rows of buckets with change feeds are flagged too, so an idle node must not read them in every sweep.
	digest, err := s.SettingsDigest()
	if err != nil || digest == s.writeLocksDigest && len(s.writeLocks) == 0 {
		return err
	}
	var ids []BucketID
	var rows []writeLockRow
	active, err := s.rows.writeLocks.FlaggedRows(s.tables.Store)
	for i := 0; i < len(active) && len(ids) < sweepMax && err == nil; i++ {
		var g writeLockRow
		if g, err = global.ReadLocal(s.global, s.rows.writeLocks, string(active[i].Sort)); g.State == writesLocked {
			ids, rows = append(ids, BucketID(active[i].Sort)), append(rows, g)
		}
	}
	if err != nil {
		return err
	}

	// A lock's age is the time for which this node has seen it unchanged, so no wrong wall clock can cut it
	// short.
	before := s.writeLocks
	s.writeLocks, s.writeLocksDigest = map[BucketID]lockedBucket{}, digest
	for i, id := range ids {
		seen := before[id]
		if seen.count != rows[i].Count {
			seen = lockedBucket{rows[i].Count, s.env.Now()}
		}
		s.writeLocks[id] = seen
		if s.env.Now()-seen.since < deletionTimeout {
			continue
		}

		// Unlocking goes through the name's register. A deletion that is merely slow either wins there, or
		// finds that its lock has changed.
		err := s.unlockWrites(ctx, rows[i].Name, id, rows[i].Count)
		if errors.Is(err, ErrNoSuchBucket) {
			g := rows[i]
			g.State = bucketDeleted
			err = s.setWriteLock(ctx, id, g)
		}
		if err != nil {
			return fmt.Errorf("write lock of bucket %q: %w", rows[i].Name, err)
		}
		s.env.Sometimes("a gate that was left shut was opened", true)
	}
	return nil
}

// ConfirmExists checks with a quorum that a bucket's name still refers to b. Call it after a write was refused
// with ErrWriteLocked.
//
// Errors: ErrNoSuchBucket if the name no longer belongs to the bucket; *quorum.Error.
func (s *Store) ConfirmExists(ctx context.Context, b Bucket) error {
	n, err := s.readNameRecord(ctx, b.Name)
	if err == nil && (!n.Incarnation.Live || !bytes.Equal(n.Incarnation.ID, b.ID[:])) {
		err = fmt.Errorf("bucket %q: %w", b.Name, ErrNoSuchBucket)
	}
	return err
}
