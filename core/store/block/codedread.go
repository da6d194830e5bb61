package block

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

const (
	// rangeCacheMax is the number of partly read, erasure-coded blocks that a node keeps in memory.
	rangeCacheMax = 16
	// rebuildFetchTimeout bounds one fetch of a repair, which fails much earlier if it stops making progress.
	rebuildFetchTimeout = 24 * time.Hour
	// recutTimeout is the time that a node has to replace a wrong fragment.
	recutTimeout = 10 * time.Minute
)

// ReadOptions holds hints for reading a block. Wrong hints cost only time.
type ReadOptions struct {
	// Coded is set if the block is probably stored as fragments, so that several replicas are asked at once.
	Coded bool
	// Partial is set if the caller uses only a part of the block. A block that had to be decoded is then kept in
	// memory, so that consecutive ranges fetch it once.
	Partial bool
}

// cachedBlock is the verified, immutable content of a block.
type cachedBlock struct {
	hash    Hash
	content []byte
}

// Read is like Get, with hints.
func (s *Store) Read(ctx context.Context, h Hash, size int64, opts ReadOptions) (*Buffer, error) {
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return nil, err
	}
	if !opts.Coded || !s.expectsFragments(view, h, size) {
		buf, err := s.readCopy(ctx, view, h, size)
		if !errors.Is(err, errFragment) {
			return buf, err
		}
		s.env.Sometimes("a reader that expected a copy got a fragment", true)
	}
	buf, err := s.reading.acquire(ctx)
	if err != nil {
		return nil, err
	}
	if content := s.cachedContent(h); content != nil {
		buf.Data = append(buf.Data, content...)
		return buf, nil
	}
	if err := s.readFragments(ctx, view, h, size, buf); err != nil {
		buf.Release()
		return nil, err
	}
	if opts.Partial {
		s.cacheContent(h, buf.Data)
	}
	return buf, nil
}

// expectsFragments reports whether a block with a coded reference must probably be assembled from fragments.
func (s *Store) expectsFragments(view migration.View, h Hash, size int64) bool {
	if size+trailerLen < int64(s.codedSizeMin) || dataFragmentsIn(view) == 0 {
		return false
	}
	held, present, err := s.Holding(h)
	return err != nil || !present || !held.IsCopy()
}

// dataFragmentsIn returns the largest k among the live sets, or 0 if none has a code.
func dataFragmentsIn(view migration.View) (k int) {
	for _, set := range view.Live {
		k = max(k, set.Code.Data)
	}
	return k
}

// readFragments restores the content of a block into dst for a client.
func (s *Store) readFragments(ctx context.Context, view migration.View, h Hash, size int64, dst *Buffer) error {
	k := max(2, dataFragmentsIn(view))
	if err := s.assembling.Acquire(ctx, int64(k)); err != nil {
		return err
	}
	defer s.assembling.Release(int64(k))
	nodes := s.withOtherMembers(s.orderForRead(view.Targets()))
	a := &assembler{s: s, hash: h, dst: dst, k: k, timeout: s.transferTimeout(nodes, getTimeout, min(size, SizeMax)),
		fetch: func(ctx context.Context, from rt.NodeID, buf *Buffer) (stored []byte, err error) {
			source, started := s.beginFetch(from)
			defer func() { s.endFetch(source, started, err == nil) }()
			return s.readStoredFrom(ctx, h, from, size, buf, source)
		}}
	defer a.close()
	if err := a.run(ctx, view, nodes); err != nil {
		if ctx.Err() == nil {
			s.quorum.CountFailure("read")
		}
		return err
	}
	s.env.Sometimes("a block was decoded from fragments", len(a.fragments) >= k)
	if a.mismatch {
		_, _ = a.correctWrongFragments(ctx) // the content is verified, so the read succeeds regardless
	}
	return nil
}

func (s *Store) cachedContent(h Hash) []byte {
	s.lock.Lock()
	defer s.lock.Unlock()
	if i := slices.IndexFunc(s.rangeCache, func(b cachedBlock) bool { return b.hash == h }); i >= 0 {
		return s.rangeCache[i].content
	}
	return nil
}

// cacheContent keeps a copy of a block's content, in place of the oldest one.
func (s *Store) cacheContent(h Hash, content []byte) {
	b := cachedBlock{h, slices.Clone(content)}
	s.lock.Lock()
	defer s.lock.Unlock()
	if len(s.rangeCache) == rangeCacheMax {
		s.rangeCache = slices.Delete(s.rangeCache, 0, 1)
	}
	s.rangeCache = append(s.rangeCache, b)
}

// newRepairAssembler returns an assembler for background work. It asks one node at a time, because the first may
// have a copy.
func (s *Store) newRepairAssembler(h Hash, dst *Buffer) *assembler {
	return &assembler{s: s, hash: h, dst: dst, k: 1, timeout: rebuildFetchTimeout,
		fetch: func(ctx context.Context, from rt.NodeID, buf *Buffer) ([]byte, error) {
			if from == s.env.Self() {
				return s.readStored(ctx, h, buf.mem[:0])
			}
			return s.fetchStored(ctx, h, from, buf)
		}}
}

// rebuild returns the stored form of want, in buf. If a former holder of this node's position still has the
// fragment, only that is transferred. Otherwise the block is restored and cut again.
func (s *Store) rebuild(ctx context.Context, view migration.View, h Hash, want Holding, buf *Buffer) ([]byte, error) {
	nodes := s.orderForRead(view.Targets())
	if i := slices.IndexFunc(nodes, func(id rt.NodeID) bool {
		return !want.IsCopy() && holdingInSet(view.Live[0], id) == want && s.endpoint.Connected(id)
	}); i > 0 {
		nodes = slices.Concat(nodes[i:i+1], nodes[:i], nodes[i+1:])
	}
	a := s.newRepairAssembler(h, buf)
	a.accept = want
	defer a.close()
	if err := a.run(ctx, view, s.withOtherMembers(nodes)); err != nil {
		return nil, err
	}
	if s.env.Sometimes("a fragment moved to the new holder of its position", a.accepted); a.accepted {
		return buf.Data, nil
	}
	if a.mismatch {
		_, _ = a.correctWrongFragments(ctx) // the content is verified, so the repair proceeds regardless
	}
	s.env.Sometimes("a fragment was rebuilt", !want.IsCopy())
	return s.encodeAs(ctx, h, buf, want)
}

// VerifyFragments restores a block, cuts it again, and compares the result with the fragments of all reachable
// replicas. Checksums alone cannot detect a fragment that was cut incorrectly. A node with a wrong fragment is asked
// to replace it.
//
// Errors: ErrCorrupt if a fragment is wrong; *quorum.Error if the block cannot be restored; rpc.ErrOverloaded; the
// context's error. Cost: the transfer of every replica's file.
func (s *Store) VerifyFragments(ctx context.Context, h Hash) error {
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return err
	}
	buf, err := s.reading.acquire(ctx)
	if err != nil {
		return err
	}
	defer buf.Release()
	a := s.newRepairAssembler(h, buf)
	a.exhaustive = true
	defer a.close()
	if err := a.run(ctx, view, s.orderForRead(view.Targets())); err != nil {
		return err
	}
	wrong, err := a.correctWrongFragments(ctx)
	for _, id := range wrong {
		node := s.topology.Describe(id)
		err = errors.Join(err, fmt.Errorf("block %v: %s has a wrong fragment: %w", h, node, ErrCorrupt))
	}
	return err
}

// correctWrongFragments returns the nodes that sent wrong fragments, and asks them in the background to replace
// those.
func (a *assembler) correctWrongFragments(ctx context.Context) ([]rt.NodeID, error) {
	s, h := a.s, a.hash
	wrong, err := a.findWrongFragments(ctx)
	for _, id := range wrong {
		s.group.Go("report a wrong fragment", func(ctx context.Context) error {
			ctx, cancel := s.env.WithTimeout(ctx, recutTimeout)
			defer cancel()
			if _, err := methodRecut.Call(ctx, s.endpoint, id, &recutRequest{Hash: h}); err != nil {
				s.env.Warn("failed to replace a wrong fragment", "block", h, "node", s.topology.Describe(id),
					"err", err)
			}
			return nil
		})
	}
	return wrong, err
}

type recutRequest struct {
	Hash Hash `cbor:"1,keyasint"`
}

type recutResponse struct{}

// methodRecut asks a node to cut its fragment of a block again, because a reader found it wrong.
var methodRecut = rpc.NewMethod[recutRequest, recutResponse]("block.recut", rpc.Meta)

// handleRecut restores a block from the other nodes, and overwrites this node's fragment with the right one.
// Nothing is deleted on the word of the reader, which may itself be the faulty node.
func (s *Store) handleRecut(ctx context.Context, _ rt.NodeID, req *recutRequest) (*recutResponse, error) {
	h := req.Hash
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return nil, err
	}
	buf, err := s.resyncing.acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer buf.Release()
	a := s.newRepairAssembler(h, buf)
	defer a.close()
	if err := a.run(ctx, view, s.withOtherMembers(s.orderForRead(view.Targets()))); err != nil {
		return nil, err
	}
	return nil, s.withHashLock(ctx, h, func() error {
		held, present, err := s.Holding(h)
		if err != nil || !present || held.IsCopy() {
			return err
		}
		stored, err := s.replaceWithFragment(ctx, h, buf, held)
		if err != nil {
			return err
		}
		return s.disk.Write(ctx, h, stored)
	})
}
