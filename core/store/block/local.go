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

// keyPresent is the key prefix of presence records, which list the blocks stored on this node. The value is
// the stored size.
var keyPresent = []byte("\x02block/present/")

func presenceKey(h Hash) []byte { return append(append([]byte(nil), keyPresent...), h[:]...) }

// ErrNeedBody means that a replica received a reference without the block's content, and does not have the
// block.
var ErrNeedBody = rpc.RegisterError("block.need_body", errors.New("the replica does not have the block"))

// hashLock serializes all local operations on one hash.
type hashLock struct {
	mutex *rt.Mutex
	users int
}

// withHashLock runs f while holding this node's lock for hash h.
func (s *Store) withHashLock(ctx context.Context, h Hash, f func() error) error {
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

func encodeStoredSize(size int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(size)) }

func decodeStoredSize(record []byte) int64 { return int64(binary.BigEndian.Uint64(record)) }

func (s *Store) isPresent(h Hash) (ok bool, err error) {
	key := presenceKey(h)
	err = s.kv.View(func(r kv.Reader) error { ok = r.Get(key) != nil; return nil })
	return ok, err
}

// storeLocal durably stores an already verified block and its reference on this node. It checks the plan
// against the layout fence before writing the file, and again in the transaction that stores the reference.
//
// It calls release exactly once, as soon as stored is no longer needed. This happens before the transaction,
// which cannot be cancelled and would otherwise pin the caller's buffer until it commits.
func (s *Store) storeLocal(ctx context.Context, h Hash, stored []byte, release func(), ref replica.Row,
	p migration.Plan) error {
	var once sync.Once
	defer once.Do(release)
	err := s.withHashLock(ctx, h, func() error {
		err := s.kv.View(func(r kv.Reader) error { _, err := migration.AdmitWrite(s.env, r, p); return err })
		if err != nil {
			return err
		}
		have, err := s.isIntact(ctx, h)
		if err != nil {
			return err
		}
		if have {
			s.env.Sometimes("second copy of a block skipped", true)
			once.Do(release)
			s.env.Count("block_duplicates_total", 1)
			return s.commitReference(ctx, h, -1, ref, p)
		}
		if err := s.checkSpace(); err != nil {
			return err
		}
		if err := s.disk.Write(ctx, h, stored); err != nil {
			return fmt.Errorf("store block %v: %w", h, err)
		}
		once.Do(release)
		err = s.commitReference(ctx, h, len(stored), ref, p)
		if errors.Is(err, ErrReferenceDeleted) || errors.Is(err, migration.ErrOldLayout) {
			// the transaction was refused, so remove the file as well
			err = errors.Join(err, s.removeUnrecorded(ctx, h))
		}
		return err
	})
	if err != nil {
		s.notifyWaiters(h, err)
	}
	return err
}

// removeUnrecorded removes a block's file from disk unless the block has a presence record. The caller must
// hold the hash lock.
func (s *Store) removeUnrecorded(ctx context.Context, h Hash) error {
	if here, err := s.isPresent(h); err != nil || here {
		return err
	}
	return s.disk.Remove(ctx, h)
}

// addReferenceLocal durably stores a reference on this node if the block is present and intact. Otherwise it returns
// ErrNeedBody.
func (s *Store) addReferenceLocal(ctx context.Context, h Hash, ref replica.Row, p migration.Plan) error {
	return s.withHashLock(ctx, h, func() error {
		have, err := s.isIntact(ctx, h)
		if err != nil {
			return err
		}
		if !have {
			return fmt.Errorf("block %v: %w", h, ErrNeedBody)
		}
		return s.commitReference(ctx, h, -1, ref, p)
	})
}

// commitReference commits the block's presence record, unless size is negative, and the reference in one
// transaction. Presence is written first so that merging the reference does not queue a repair.
func (s *Store) commitReference(ctx context.Context, h Hash, size int, ref replica.Row, p migration.Plan) error {
	was := false
	err := s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		if _, err := migration.AdmitWrite(s.env, tx.Records(), p); err != nil {
			return err
		}
		if size >= 0 {
			var why repairCause
			was, why = unqueueRepair(tx.Records(), h)
			if err := s.recordPresent(tx, h, size, why); err != nil {
				return err
			}
		}
		return s.tables.MergeUnvoted(tx, []replica.Row{ref})
	})
	if err == nil {
		s.notifyWaiters(h, nil)
		if was {
			s.resync.countDequeued()
		}
	}
	refusal := (*replica.Refusal)(nil)
	if errors.As(err, &refusal) && refusal.Code == RefDeleted || errors.Is(err, quorum.ErrTooOld) {
		return fmt.Errorf("block %v: %w: %w", h, ErrReferenceDeleted, err)
	}
	return err
}

// isIntact reports whether the block is recorded as present and its file matches its hash.
func (s *Store) isIntact(ctx context.Context, h Hash) (bool, error) {
	here, err := s.isPresent(h)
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
		err = s.codecs.verifyStored(ctx, stored, h)
	}
	switch {
	case err == nil:
		return true, nil
	case errors.Is(err, ErrCorrupt) || errors.Is(err, ErrNotFound) || errors.Is(err, ErrDisk):
		s.env.Warn("a stored block is corrupt and will be rewritten", "block", h, "err", err)
		s.env.Count("block_damaged_total", 1)
		s.reportCorruption(h) // in case the write carries only a reference
		s.env.Sometimes("stored block found damaged before a write", true)
		return false, nil
	}
	return false, err
}
