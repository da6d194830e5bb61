package block

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// keyPresent is the prefix of the records of present blocks. The value is the stored size.
var keyPresent = []byte("\x02block/present/")

func presentKey(h Hash) []byte { return append(append([]byte(nil), keyPresent...), h[:]...) }

// ErrNeedBody means that a replica was sent only a reference and does not hold the block.
var ErrNeedBody = rpc.RegisterError("block.need_body", errors.New("the block is not here"))

// hashLock serialises all work on one hash.
type hashLock struct {
	mutex *rt.Mutex
	users int
}

// withHash runs f while it holds the mutex of h on this node.
func (s *Store) withHash(ctx context.Context, h Hash, f func() error) error {
	s.lock.Lock()
	l := s.hashes[h]
	if l == nil {
		l = &hashLock{mutex: rt.NewMutex(s.env)}
		s.hashes[h] = l
	}
	l.users++
	s.lock.Unlock()
	defer func() {
		s.lock.Lock()
		defer s.lock.Unlock()
		if l.users--; l.users == 0 {
			delete(s.hashes, h)
		}
	}()
	if err := l.mutex.Lock(ctx); err != nil {
		return err
	}
	defer l.mutex.Unlock()
	return f()
}

func sizeRecord(size int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(size)) }

func sizeOf(record []byte) int64 { return int64(binary.BigEndian.Uint64(record)) }

func (s *Store) present(h Hash) (ok bool, err error) {
	key := presentKey(h)
	err = s.kv.View(func(r kv.Reader) error { ok = r.Get(key) != nil; return nil })
	return ok, err
}

// keep stores a block, already verified, and its reference, both durable. It checks the plan against the
// fence before it writes the file, and again in the transaction of the reference.
//
// keep calls release once, as soon as it no longer needs stored. That is before the transaction, which cannot
// be cancelled and would hold the caller's buffer for as long as the commit takes.
func (s *Store) keep(ctx context.Context, h Hash, stored []byte, release func(), ref replica.Row,
	p migration.Plan) error {
	var once sync.Once
	defer once.Do(release)
	err := s.withHash(ctx, h, func() error {
		err := s.kv.View(func(r kv.Reader) error { _, err := migration.AdmitWrite(s.env, r, p); return err })
		if err != nil {
			return err
		}
		have, err := s.intact(ctx, h)
		if err != nil {
			return err
		}
		if have {
			s.env.Sometimes("second copy of a block skipped", true)
			once.Do(release)
			return s.record(ctx, h, -1, ref, p)
		}
		if err := s.room(); err != nil {
			return err
		}
		if err := s.disk.Write(ctx, h, stored); err != nil {
			return fmt.Errorf("store block %v: %w", h, err)
		}
		once.Do(release)
		err = s.record(ctx, h, len(stored), ref, p)
		if errors.Is(err, ErrReferenceDeleted) || errors.Is(err, migration.ErrOldLayout) {
			// nothing was recorded, so the file must go too
			err = errors.Join(err, s.discard(ctx, h))
		}
		return err
	})
	if err != nil {
		s.arrived(h, err)
	}
	return err
}

// discard removes the file of a block that is not recorded as present. Under the hash's mutex.
func (s *Store) discard(ctx context.Context, h Hash) error {
	if here, err := s.present(h); err != nil || here {
		return err
	}
	return s.disk.Remove(ctx, h)
}

// refer stores a reference, durably, if the block is present and whole; else it fails with ErrNeedBody.
func (s *Store) refer(ctx context.Context, h Hash, ref replica.Row, p migration.Plan) error {
	return s.withHash(ctx, h, func() error {
		have, err := s.intact(ctx, h)
		if err != nil {
			return err
		}
		if !have {
			return fmt.Errorf("block %v: %w", h, ErrNeedBody)
		}
		return s.record(ctx, h, -1, ref, p)
	})
}

// record commits the block's presence, unless size < 0, and then the reference, in one transaction. Presence
// comes first, so that the merge of the reference does not queue a repair.
func (s *Store) record(ctx context.Context, h Hash, size int, ref replica.Row, p migration.Plan) error {
	was := false
	err := s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		if _, err := migration.AdmitWrite(s.env, tx.Records(), p); err != nil {
			return err
		}
		if size >= 0 {
			var why reason
			was, why = unqueueRepair(tx.Records(), h)
			if err := s.recordPresent(tx, h, size, why); err != nil {
				return err
			}
		}
		return s.tables.MergeUnvoted(tx, []replica.Row{ref})
	})
	if err == nil {
		s.arrived(h, nil)
		if was {
			s.resync.dequeued()
		}
	}
	refusal := (*replica.Refusal)(nil)
	if errors.As(err, &refusal) && refusal.Code == RefDeleted || errors.Is(err, quorum.ErrTooOld) {
		return fmt.Errorf("block %v: %w: %w", h, ErrReferenceDeleted, err)
	}
	return err
}

// intact reports whether the block is recorded as present and its bytes match its hash.
func (s *Store) intact(ctx context.Context, h Hash) (bool, error) {
	here, err := s.present(h)
	if err != nil || !here {
		return false, err
	}
	buf, err := s.checking.acquire(ctx)
	if err != nil {
		return false, err
	}
	defer buf.Release()
	stored, err := s.disk.Read(ctx, h, buf.Data[:0])
	if err == nil {
		err = s.codecs.verify(ctx, stored, h)
	}
	switch {
	case err == nil:
		return true, nil
	case errors.Is(err, ErrCorrupt) || errors.Is(err, ErrNotFound) || errors.Is(err, ErrDisk):
		s.env.Warn("a stored block is damaged and will be written again", "block", h, "err", err)
		s.env.Count("block_damaged_total", 1)
		s.env.Sometimes("stored block found damaged before a write", true)
		return false, nil
	}
	return false, err
}
