package local

import (
	"bytes"
	"context"
	"errors"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// TrimCandidate is a copy that may be trimmed if all replicas agree.
type TrimCandidate struct {
	Hash   Hash
	Set    layout.QuorumSet // the only live set
	Digest []byte           // of this node's live references
}

// ErrTrimOvertaken means that the references or the layout changed after the replicas were asked about a trim.
var ErrTrimOvertaken = errors.New("the trim was overtaken")

// Trim replaces this node's copy of a block with its fragment, and returns the number of bytes read. The caller
// must have established that all other replicas agree.
//
// Errors: ErrTrimOvertaken, after which the block stays queued; errors of the disk and the metadata store.
func (s *Store) Trim(ctx context.Context, c TrimCandidate) (read int, err error) {
	err = s.withHashLock(ctx, c.Hash, func() error { read, err = s.trimBlock(ctx, c); return err })
	return read, err
}

// trimBlock replaces this node's copy of a block with its fragment, and returns the number of bytes read. The
// record changes before the file, so the node never claims more than it has. The queue entry is deleted last, so
// that an interrupted trim is noticed. The caller must hold the hash lock.
func (s *Store) trimBlock(ctx context.Context, c TrimCandidate) (read int, err error) {
	h, want := c.Hash, HoldingInSet(c.Set, s.env.Self())
	buf, err := s.checking.Acquire(ctx)
	if err != nil {
		return 0, err
	}
	defer buf.Release()

	// Cut only from verified content. If the file is not the recorded copy, correct the record instead.
	stored, err := s.disk.Read(ctx, h, buf.mem[:0])
	read = len(stored)
	if err == nil {
		buf.Data, err = s.Codec.DecodeStored(ctx, stored, h, buf.mem)
	}
	if isDamage(err) || errors.Is(err, ErrFragment) {
		return read, s.reconcileFiles(ctx, h, buf)
	}

	// A copy that is not worth coding is kept, and only leaves the queue.
	if err == nil && read > s.Codec.UncodedMax(len(buf.Data), want.Data) {
		err = s.replaceCopy(ctx, c, buf, want)
	}
	if err != nil {
		return read, err
	}

	return read, s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		s.Index.Trims.unqueueTrim(rows(h[:]), h)
		return nil
	})
}

// replaceCopy performs the two durable steps of a trim. buf holds the block's content.
func (s *Store) replaceCopy(ctx context.Context, c TrimCandidate, buf *Buffer, want Holding) error {
	h := c.Hash
	fragment, err := s.Codec.replaceWithFragment(ctx, h, buf, want)
	if err != nil {
		return err
	}
	isAssigned := !want.IsCopy() && HoldingOf(fragment) == want
	if !s.env.Always(isAssigned, "a trim leaves the fragment that the layout assigns to the node") {
		return rt.ErrAssertion
	}

	// The replicas agreed for certain references and one layout. Check both in the transaction that gives up the copy
	// (rule E6). From then on, a standard reference finds a fragment and queues a repair.
	err = s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		digest, err := s.Index.Trims.trimDigest(&tx.Reader, h)
		if err != nil {
			return err
		}
		if !bytes.Equal(digest, c.Digest) {
			return ErrTrimOvertaken
		}
		if migration.AdmitIfNotMigrating(s.env, tx.Records(), c.Set.Version) != nil {
			return ErrTrimOvertaken // a migration may have counted the copy
		}
		_, err = s.Index.recordPresent(tx, h, presenceOf(fragment))
		return err
	})

	// After a crash here, the file is a copy that is recorded as a fragment, which is safe. In the opposite order, a
	// fragment could be counted as a copy.
	if err == nil {
		err = s.writeToDisk(ctx, s.disk, h, fragment) // this frees space, so it does not depend on checkSpace
	}
	if err == nil {
		s.env.Sometimes("a copy was trimmed to a fragment", true)
		s.env.Count("block_trimmed_total", 1)
	}
	return err
}
