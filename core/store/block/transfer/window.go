package transfer

import (
	"context"
	"slices"

	"granary/core/rt"
	"granary/core/store/block/local"
)

const (
	// BatchMax is the maximum number of blocks in one call.
	BatchMax = 4
	// sendWindowBytes is the maximum number of block bytes in flight to a node. Any more would only queue in that
	// node's memory or on the link. It holds two batches, so that one can travel while the other is stored.
	sendWindowBytes = 2 * BatchMax * storedSizeMax
	// storedSizeMax is the size of the largest copy or fragment.
	storedSizeMax = local.SizeMax + local.TrailerLen
)

// outgoingBlock is a copy or fragment on its way to one node, which may be this one.
type outgoingBlock struct {
	req    *putRequest
	stored []byte
	// mayShareCall is set if the block may travel in a batch. Only then may it have a cork.
	mayShareCall bool
	cork         *Cork

	// For this node's own copy, buffer is the memory behind stored, and releaseBuffer is called when that is written.
	buffer        *local.Buffer
	releaseBuffer func()

	// These fields are set by sendWindow.acquire.
	ctx      context.Context
	admitted *rt.Future[*batch] // nil is the result for a block that travels alone
}

func (b *outgoingBlock) size() int64 { return int64(len(b.stored)) }

// sendWindow limits the block bytes in flight to one node, and combines the blocks that wait into batches. A block
// waits if it is corked, or if the window is full.
//
// Like a TCP sender that avoids the silly window syndrome (RFC 1122, section 4.2.3.4), it does not use every bit of
// space as soon as that is free. It sends when all waiting blocks fit, or a full batch does. The last block in the
// queue thus needs no more free space than it would if each went by itself.
type sendWindow struct {
	env   rt.Env
	limit int64 // in bytes; an empty window admits any batch

	lock     rt.Locker
	inFlight int64
	queue    []*outgoingBlock
}

func newSendWindow(env rt.Env, limit int64) *sendWindow {
	return &sendWindow{env: env, limit: limit, lock: env.NewLock()}
}

// acquire waits until b may be sent. It returns the batch that b must be sent in, or nil if it travels alone. Unless
// there is an error, which is that of ctx, the caller must call release.
func (w *sendWindow) acquire(ctx context.Context, b *outgoingBlock) (*batch, error) {
	b.ctx = ctx
	b.admitted = rt.NewFuture[*batch](w.env)
	if b.cork != nil {
		b.cork.watch(w)
	}
	w.lock.Lock()
	w.queue = append(w.queue, b)
	w.admitWaiting()
	w.lock.Unlock()

	if b.cork.IsClosed() && !b.admitted.Done() {
		limited, cancel := w.env.WithTimeout(ctx, corkTimeMax)
		_, err := b.admitted.Get(limited)
		cancel()
		if err != nil {
			b.cork.Open()
		}
	}
	shared, err := b.admitted.Get(ctx)
	if err == nil {
		return shared, nil
	}

	w.lock.Lock()
	i := slices.Index(w.queue, b)
	if i >= 0 {
		w.queue = slices.Delete(w.queue, i, i+1)
		w.admitWaiting()
	}
	w.lock.Unlock()
	if i >= 0 {
		return nil, err
	}

	// The block was admitted just as the wait failed. Its batch counts on it, and will notice the context.
	return b.admitted.Get(rt.Forever)
}

func (w *sendWindow) release(b *outgoingBlock) {
	w.lock.Lock()
	defer w.lock.Unlock()
	w.inFlight -= b.size()
	w.admitWaiting()
}

// flush admits the blocks whose cork has been opened.
func (w *sendWindow) flush() {
	w.lock.Lock()
	defer w.lock.Unlock()
	w.admitWaiting()
}

func (w *sendWindow) bytesInFlight() int64 {
	w.lock.Lock()
	defer w.lock.Unlock()
	return w.inFlight
}

// admitWaiting admits the batches at the head of the queue that fit into the window. The caller must hold w.lock.
func (w *sendWindow) admitWaiting() {
	for len(w.queue) > 0 {
		blocks := w.nextBatch()
		var size int64
		for _, b := range blocks {
			size += b.size()
		}
		if w.inFlight > 0 && w.inFlight+size > w.limit {
			return
		}

		// A single block without a cork takes the corked ones along, so that it never waits for another upload.
		canGrow := len(blocks) == len(w.queue) && len(blocks) < w.batchLimit()
		isUrgent := slices.ContainsFunc(blocks, func(b *outgoingBlock) bool { return !b.cork.IsClosed() })
		if canGrow && !isUrgent {
			return
		}

		var shared *batch
		if len(blocks) > 1 {
			shared = newBatch(w.env, slices.Clone(blocks))
		}
		for _, b := range blocks {
			b.admitted.Set(shared, nil)
		}
		w.inFlight += size
		w.queue = slices.Delete(w.queue, 0, len(blocks))
	}
}

func (w *sendWindow) batchLimit() int { return w.env.BatchLimit("blocks in a call", BatchMax) }

// nextBatch returns the longest prefix of the queue that can travel in one call. The caller must hold w.lock.
func (w *sendWindow) nextBatch() []*outgoingBlock {
	limit := min(len(w.queue), w.batchLimit())
	n := 1
	for ; n < limit && w.queue[0].mayShareCall; n++ {
		next := w.queue[n]
		hasSameHash := func(b *outgoingBlock) bool { return b.req.Hash == next.req.Hash }
		if !next.mayShareCall || slices.ContainsFunc(w.queue[:n], hasSameHash) {
			break
		}
	}
	return w.queue[:n]
}
