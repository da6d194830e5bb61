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
	"granary/core/store/table/replica"
)

var kindWriteLock = codec.Register(0x53, 1, "gate row")

// writeLockState says whether a bucket accepts writes. A bucket without a row does.
type writeLockState uint8

const (
	writesOpen   writeLockState = 0
	writesLocked writeLockState = 1 // while the bucket is checked to be empty
	bucketGone   writeLockState = 2 // the bucket was deleted
)

// writeLockRow is stored under a bucket's id, on every node, and checked in the transaction of every write
// into the bucket. The register of the bucket's name decides and counts its changes.
type writeLockRow struct {
	Count uint64         `cbor:"1,keyasint"`
	State writeLockState `cbor:"2,keyasint,omitempty"`
	Name  string         `cbor:"3,keyasint"`
	// Versioning is that of the bucket: an object is written as it says, or not at all.
	Versioning Versioning `cbor:"4,keyasint,omitempty"`
	// Consumers are told of each change of an object.
	Consumers Consumer `cbor:"5,keyasint,omitempty"`
}

// Join implements crdt.Lattice: the later change.
func (g writeLockRow) Join(o writeLockRow) writeLockRow {
	if g.Count < o.Count || g.Count == o.Count && g.State < o.State {
		return o
	}
	return g
}

// ErrClosed means that a bucket refuses writes, because it is being deleted or was deleted. Replicas return
// it. Some replicas may have stored the refused write, which becomes visible if the bucket is unlocked.
var ErrClosed = rpc.RegisterError("bucket.closed", errClosed)

var errClosed = &replica.Refusal{Code: "bucket-closed", Msg: "the bucket takes no writes: it is being deleted"}

// Admit refuses a coordinator's write into a bucket that is locked at this replica. r reads the transaction
// of the write.
func (r *Rows) Admit(reader *replica.Reader, b BucketID) error {
	g, _, err := r.writeLocks.Get(reader.Of(replica.GlobalPK()), b[:])
	if err == nil && g.State != writesOpen {
		return errClosed
	}
	return err
}

// AdmitObject is Admit for a new version of an object. It refuses a write that was planned with another
// versioning than the bucket's, see PlannedAs.
func (r *Rows) AdmitObject(reader *replica.Reader, b BucketID, as Versioning) error {
	g, _, err := r.writeLocks.Get(reader.Of(replica.GlobalPK()), b[:])
	switch {
	case err != nil:
		return err
	case g.State != writesOpen:
		return errClosed
	case g.Versioning != as:
		return &replica.Refusal{Code: refusedVersioning + g.Versioning.String(),
			Msg: "the versioning of the bucket has just changed: try again"}
	}
	return nil
}

// refusedVersioning begins the code of the refusal of a write that was planned with another versioning.
const refusedVersioning = "bucket-versioning-"

// PlannedAs returns the versioning that a refused write must be planned with; ok is false for other errors.
func PlannedAs(err error) (as Versioning, ok bool) {
	var r *replica.Refusal
	if !errors.As(err, &r) {
		return 0, false
	}
	name, ok := strings.CutPrefix(r.Code, refusedVersioning)
	as = Versioning(slices.Index(versionings[:], name))
	return as, ok && int(as) < len(versionings)
}

// errLockChanged means that another node has changed the write lock meanwhile.
var errLockChanged = errors.New("another node is changing the bucket")

// changeWriteLock changes a bucket's write lock or versioning in the register of its name, and returns the
// decided record. f makes the change, or returns an error to refuse it.
//
// Errors: f's; ErrNoSuchBucket if the name does not belong to the bucket any more; *quorum.Error.
func (s *Store) changeWriteLock(ctx context.Context, name string, id BucketID,
	f func(now *nameRecord) error) (decided nameRecord, err error) {
	row, err := local(s, s.rows.buckets, name)
	if err != nil {
		return nameRecord{}, err
	}
	_, err = s.registers.Change(ctx, namePrefix+name, func(value []byte) ([]byte, error) {
		now, err := openNameRecord(value)
		if err != nil {
			return nil, err
		}
		if value == nil {
			now = nameRecord{Stamp: row.Incarnation.Stamp, Incarnation: row.Incarnation.Value}
		}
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

// changeOpen is changeWriteLock for a bucket that is not being deleted.
//
// Errors: quorum.ErrUnavailable if it is.
func (s *Store) changeOpen(ctx context.Context, b Bucket, f func(*nameRecord) error) (nameRecord, error) {
	return s.changeWriteLock(ctx, b.Name, b.ID, func(now *nameRecord) error {
		if now.Locked {
			return fmt.Errorf("bucket %q: %w: it is being deleted", b.Name, quorum.ErrUnavailable)
		}
		return f(now)
	})
}

// lockWrites locks a bucket against writes, at a write quorum of every partition, and returns the count of
// the change.
func (s *Store) lockWrites(ctx context.Context, b Bucket) (uint64, error) {
	n, err := s.changeWriteLock(ctx, b.Name, b.ID, func(now *nameRecord) error {
		now.Locked = true
		return nil
	})
	if err != nil {
		return 0, err
	}
	row, err := s.rows.writeLocks.Row(b.ID[:], n.writeLock(b.Name))
	if err != nil {
		return 0, err
	}
	return n.WriteLock, s.tables.WriteToAll(ctx, fmt.Sprintf("write lock of bucket %q", b.Name),
		[]replica.Row{row})
}

// unlockWrites releases the write lock that change number count made, unless it has changed since.
func (s *Store) unlockWrites(ctx context.Context, name string, id BucketID, count uint64) error {
	n, err := s.changeWriteLock(ctx, name, id, func(now *nameRecord) error {
		if !now.Locked || now.WriteLock != count {
			return errLockChanged
		}
		now.Locked = false
		return nil
	})
	if errors.Is(err, errLockChanged) {
		return nil
	}
	if err != nil {
		return err
	}
	return s.setWriteLock(ctx, id, n.writeLock(name))
}

// writeLock is the row that publishes what was decided about the writes into a bucket.
func (n nameRecord) writeLock(name string) writeLockRow {
	row := writeLockRow{Count: n.WriteLock, Name: name, Versioning: n.Versioning,
		Consumers: n.Consumers}
	if n.Locked {
		row.State = writesLocked
	}
	return row
}

func (s *Store) setWriteLock(ctx context.Context, id BucketID, g writeLockRow) error {
	row, err := s.rows.writeLocks.Row(id[:], g)
	if err != nil {
		return err
	}
	return s.writeGlobal(ctx, "write lock of bucket "+g.Name, row)
}

// deletionMax is how long a deletion may take before other nodes release the write lock that it left.
const deletionMax = 2 * time.Minute

// lockedBucket is a write lock that a sweep found.
type lockedBucket struct {
	count uint64
	since time.Duration
}

// sweepWriteLocks releases write locks that interrupted deletions left. For a bucket that was deleted, it
// records the deletion instead.
func (s *Store) sweepWriteLocks(ctx context.Context) error {
	var ids []BucketID
	var rows []writeLockRow
	err := s.tables.Local(replica.GlobalPK(), func(r *replica.Reader) error {
		return s.rows.writeLocks.Scan(r, nil, nil, func(id []byte, g writeLockRow) bool {
			if g.State == writesLocked && len(id) == len(BucketID{}) {
				ids, rows = append(ids, BucketID(id)), append(rows, g)
			}
			return len(ids) < sweepMax
		})
	})
	if err != nil {
		return err
	}
	before := s.writeLocks
	s.writeLocks = map[BucketID]lockedBucket{}
	for i, id := range ids {
		seen := before[id]
		if seen.count != rows[i].Count {
			seen = lockedBucket{rows[i].Count, s.env.Now()}
		}
		s.writeLocks[id] = seen
		if s.env.Now()-seen.since < deletionMax {
			continue
		}
		err := s.unlockWrites(ctx, rows[i].Name, id, rows[i].Count)
		if errors.Is(err, ErrNoSuchBucket) {
			g := rows[i]
			g.State = bucketGone
			err = s.setWriteLock(ctx, id, g)
		}
		if err != nil {
			return fmt.Errorf("write lock of bucket %q: %w", rows[i].Name, err)
		}
		s.env.Sometimes("a gate that was left shut was opened", true)
	}
	return nil
}

// Again resolves a bucket's name once more, by a majority, after a write into the bucket was refused with
// ErrClosed.
//
// Errors: ErrNoSuchBucket if the name does not belong to the bucket any more; *quorum.Error.
func (s *Store) Again(ctx context.Context, b Bucket) error {
	n, err := s.decided(ctx, b.Name)
	if err == nil && (!n.Incarnation.Live || !bytes.Equal(n.Incarnation.ID, b.ID[:])) {
		err = fmt.Errorf("bucket %q: %w", b.Name, ErrNoSuchBucket)
	}
	return err
}
