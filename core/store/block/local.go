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
// an encoded presence.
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

func decodeStoredSize(record []byte) int64 { return int64(binary.BigEndian.Uint64(record)) }

func (s *Store) isPresent(h Hash) (ok bool, err error) {
	key := presenceKey(h)
	err = s.kv.View(func(r kv.Reader) error { ok = r.Get(key) != nil; return nil })
	return ok, err
}

// learnLayout fetches the layout from the sender of a write if its plan is newer than this node's layout. Under
// its outdated layout, the node might otherwise drop the reference as belonging to other nodes, after its response
// has been counted.
//
// Errors: migration.ErrSyncing if the layout could not be fetched.
func (s *Store) learnLayout(ctx context.Context, from rt.NodeID, p migration.Plan) error {
	isCurrent := func() bool {
		view, _ := s.topology.View(0) // without a layout, the version is 0
		return view.Layout >= p.Newest
	}
	if isCurrent() {
		return nil
	}
	s.env.Sometimes("a replica learned the layout of a block write", true)
	if err := s.topology.FetchDocument(ctx, from); !isCurrent() {
		return errors.Join(fmt.Errorf("%w: it lacks layout version %d", migration.ErrSyncing, p.Newest), err)
	}
	return nil
}

// storeLocal durably stores an already verified copy or fragment of a block, and its reference, on this node. It
// returns what the node then holds: a copy replaces a fragment, but a fragment replaces no intact file. It checks
// the plan against the layout fence before writing the file, and again in the transaction that stores the
// reference.
//
// It calls release exactly once, as soon as stored is no longer needed. This happens before the transaction,
// which cannot be cancelled and would otherwise pin the caller's buffer until it commits.
func (s *Store) storeLocal(ctx context.Context, h Hash, stored []byte, release func(), ref replica.Row,
	p migration.Plan) (held Holding, err error) {
	var once sync.Once
	defer once.Do(release)
	err = s.withHashLock(ctx, h, func() error {
		err := s.kv.View(func(r kv.Reader) error { _, err := migration.AdmitWrite(s.env, r, p); return err })
		if err != nil {
			return err
		}
		var have bool
		if held, have, err = s.verifyHolding(ctx, h); err != nil {
			return err
		}
		if have && (held.IsCopy() || !holdingOf(stored).IsCopy()) {
			s.env.Sometimes("second copy of a block skipped", true)
			once.Do(release)
			s.env.Count("block_duplicates_total", 1)
			return s.commitReference(ctx, h, nil, ref, p)
		}
		if err := s.checkSpace(); err != nil {
			return err
		}
		written, err := s.writeFile(ctx, h, stored)
		if err != nil {
			return err
		}
		once.Do(release)
		held, err = written.Holding, s.commitReference(ctx, h, &written, ref, p)
		if errors.Is(err, ErrReferenceDeleted) || errors.Is(err, migration.ErrOldLayout) {
			// the transaction was refused, so remove the file as well
			err = errors.Join(err, s.removeUnrecorded(ctx, h))
		}
		if err != nil && have {
			s.reportCorruption(h) // the file is now a copy, but a fragment is recorded
		}
		return err
	})
	if err != nil {
		s.notifyWaiters(h, err)
	}
	return held, err
}

// removeUnrecorded removes a block's file from disk unless the block has a presence record. The caller must
// hold the hash lock.
func (s *Store) removeUnrecorded(ctx context.Context, h Hash) error {
	if here, err := s.isPresent(h); err != nil || here {
		return err
	}
	return s.disk.Remove(ctx, h)
}

// addReferenceLocal durably stores a reference on this node, and returns what the node holds. It returns
// ErrNeedBody unless the node has an intact copy or, for a coded reference, an intact fragment.
func (s *Store) addReferenceLocal(ctx context.Context, req *putRequest) (held Holding, err error) {
	h := req.Hash
	err = s.withHashLock(ctx, h, func() (err error) {
		var have bool
		if held, have, err = s.verifyHolding(ctx, h); err != nil {
			return err
		}
		if !have || !held.IsCopy() && !req.Coded {
			return fmt.Errorf("block %v: %w", h, ErrNeedBody)
		}
		return s.commitReference(ctx, h, nil, req.Ref, req.Plan)
	})
	return held, err
}

// commitReference commits the block's presence record, unless written is nil, and the reference in one
// transaction. Presence is written first so that merging the reference does not queue a repair.
func (s *Store) commitReference(ctx context.Context, h Hash, written *presence, ref replica.Row,
	p migration.Plan) error {
	err := s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		if _, err := migration.AdmitWrite(s.env, tx.Records(), p); err != nil {
			return err
		}
		if written != nil {
			if _, err := s.recordPresent(tx, h, *written); err != nil {
				return err
			}
		}
		return s.tables.MergeUnvoted(tx, []replica.Row{ref})
	})
	if err == nil {
		s.notifyWaiters(h, nil)
	}
	refusal := (*replica.Refusal)(nil)
	if errors.As(err, &refusal) && refusal.Code == RefDeleted || errors.Is(err, quorum.ErrTooOld) {
		return fmt.Errorf("block %v: %w: %w", h, ErrReferenceDeleted, err)
	}
	return err
}

// verifyHolding returns what this node has recorded for a block. ok is false unless the block is present and its
// file is intact and covers the record.
func (s *Store) verifyHolding(ctx context.Context, h Hash) (held Holding, ok bool, err error) {
	held, here, err := s.Holding(h)
	if err != nil || !here {
		return held, false, err
	}
	buf, err := s.checking.acquire(ctx)
	if err != nil {
		return held, false, err
	}
	defer buf.Release()
	stored, err := s.disk.Read(ctx, h, buf.Data[:0])
	if err == nil {
		err = s.codecs.verifyStored(ctx, stored, h)
	}
	if found := holdingOf(stored); err == nil && !found.Covers(held) {
		err = fmt.Errorf("the file is %v, but %v is recorded: %w", found, held, ErrCorrupt)
	}
	if !isDamage(err) {
		return held, err == nil, err
	}
	s.env.Warn("a stored block is corrupt and will be rewritten", "block", h, "err", err)
	s.env.Count("block_damaged_total", 1)
	s.reportCorruption(h) // in case the write carries only a reference
	s.env.Sometimes("stored block found damaged before a write", true)
	return held, false, nil
}

// isDamage reports whether an error from reading and verifying a recorded file means that the file is unusable.
func isDamage(err error) bool {
	return errors.Is(err, ErrCorrupt) || errors.Is(err, ErrNotFound) || errors.Is(err, ErrDisk)
}
