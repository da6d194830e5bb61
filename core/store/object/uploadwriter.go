package object

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

// An upload stores its content as blocks, each with a reference that keeps it from being freed. A reference
// names an owner, which is the version or the part that is being written. Nothing is visible until the
// commit, a final batch of rows that leads to the owner's block list.
//
// A speculative commit saves a round trip. It is sent while some blocks are still one copy short of their
// write quorum, and each replica merges it only once it has confirmed that these blocks are durable.

const (
	// inFlightMax is the maximum number of concurrent block transfers per request.
	inFlightMax = 16
	// singleReplicaInFlightMax replaces it for an upload to a single replica, whose speed on a hard disk depends on how
	// many blocks share each sync. It leaves a few of the node's 56 upload buffers to other requests. With more
	// replicas, the windows of the links are the limit, and further blocks would only wait in memory.
	singleReplicaInFlightMax = 52
)

// boundedTasks is a group of tasks that belong to one request, such as the block transfers of an upload, with
// a limit on concurrency. If one task fails, the group fails.
type boundedTasks struct {
	group  *rt.Group
	slots  *rt.Semaphore
	failed *rt.Future[struct{}]
}

func (s *Store) newBoundedTasks(ctx context.Context, limit int64) boundedTasks {
	return boundedTasks{
		group:  rt.NewGroup(s.env, ctx),
		slots:  rt.NewSemaphore(s.env, limit),
		failed: rt.NewFuture[struct{}](s.env),
	}
}

// spawn runs f as a task of the group.
func (t boundedTasks) spawn(name string, f func(context.Context) error) {
	t.group.Go(name, func(ctx context.Context) error {
		err := asDefiniteFailure(f(ctx))
		if err != nil {
			t.failed.Set(struct{}{}, err)
		}
		return err
	})
}

// acquireSlot waits until another block transfer may start, and fails if a task of the group has failed. The
// caller must call slots.Release(1) when the transfer ends.
func (t boundedTasks) acquireSlot(ctx context.Context) error {
	if err := t.slots.Acquire(ctx, 1); err != nil {
		return err
	}
	if !t.failed.Done() {
		return nil
	}
	t.slots.Release(1)
	_, err := t.failed.Get(ctx)
	return err
}

// wait waits for all tasks, and returns the first error.
func (t boundedTasks) wait() error { return t.group.Wait() }

// doneFuture returns a future that is set when all tasks have ended. The waiting task runs in the node's
// group. No task may be spawned after this call. It ends wait together with the tasks.
func (t boundedTasks) doneFuture(env rt.Env, node *rt.Group, wait timing.Wait) *rt.Future[struct{}] {
	ready := rt.NewFuture[struct{}](env)
	node.Go("effort", func(context.Context) error {
		defer wait.End()
		ready.Set(struct{}{}, t.wait())
		return nil
	})
	return ready
}

// cancelUnlessCommitted cancels the writes in progress, unless the object has been committed and they may
// finish in the background. If no commit was ever sent, no row can list the upload's owners, so it also releases
// their references. Any commit, even a speculative one that failed, may have been merged by some replica.
func (uw *uploadWriter) cancelUnlessCommitted() {
	if !uw.committed {
		uw.boundedTasks.cancelAndWait()
	}
	if !uw.commitSent {
		if uw.s.env.Always(!uw.committed, "a committed upload keeps its references") {
			uw.s.releaseReferences(uw.references)
		}
	}
}

// recordReference notes that a reference to a block is about to be sent.
func (uw *uploadWriter) recordReference(owner block.Owner, h block.Hash) {
	// consecutive identical blocks share one reference
	if n, ref := len(uw.references), (block.RefID{Hash: h, Owner: owner}); n == 0 || uw.references[n-1] != ref {
		uw.references = append(uw.references, ref)
	}
}

// cancelAndWait cancels all tasks and waits for them to end.
func (t boundedTasks) cancelAndWait() {
	t.group.Cancel()
	t.group.Wait()
}

// asDefiniteFailure turns an unknown outcome into a definite failure. It is for writes of data that no row
// references yet, which stay invisible whether or not they were stored.
func asDefiniteFailure(err error) error {
	if e := (*quorum.Error)(nil); errors.As(err, &e) && e.Unknown {
		definite := *e
		definite.Unknown = false
		return &definite
	}
	return err
}

// uploadWriter splits a request body into blocks and stores them under one owner while the body is still
// being read.
type uploadWriter struct {
	boundedTasks
	s             *Store
	upload        *block.Upload
	cork          *uploadCork
	ref           block.Ref
	source        sourceBlocks // zero unless the body is copied from another object
	key           *ssec.Key    // SSE-C key for the blocks; nil for no encryption
	scopeSize     int64        // content size in the blocks' CipherScope
	blockCapacity int64        // plaintext bytes per block
	size          int64
	began         hlc.Stamp
	blockList     []block.Hash  // the blocks of the body so far, in order
	segments      []listSegment // the block lists of all owners
	references    []block.RefID // all references that replicas may have stored
	commitSent    bool          // a commit may have left this node

	lock      rt.Locker
	started   int                   // number of writes started
	writes    map[int]*pendingWrite // writes in progress or failed
	committed bool                  // the object is committed, so remaining writes may finish in the background
}

// pendingWrite tracks the write of a block or reference that the commit depends on. It is set when
// the write is durable, or as soon as it is only one copy short of its quorum.
type pendingWrite = rt.Future[*block.PendingBlock]

// startWrite starts a write that the commit depends on.
func (uw *uploadWriter) startWrite(name string,
	f func(ctx context.Context, pending func(block.PendingBlock)) error) {
	write := rt.NewFuture[*block.PendingBlock](uw.s.env)
	uw.lock.Lock()
	n := uw.started
	uw.started++
	uw.writes[n] = write
	uw.lock.Unlock()
	uw.spawn(name, func(ctx context.Context) error {
		err := asDefiniteFailure(f(ctx, func(p block.PendingBlock) { write.Set(&p, nil) }))
		write.Set(nil, err)
		if err == nil {
			uw.lock.Lock()
			defer uw.lock.Unlock()
			delete(uw.writes, n)
		}
		return err
	})
}

// awaitPendingBlocks waits until every write is durable or is a block one copy short of its quorum, and
// returns the blocks that are still short.
func (uw *uploadWriter) awaitPendingBlocks(ctx context.Context) (blocks []block.PendingBlock, err error) {
	defer timing.From(ctx).Begin(timing.Blocks).End()
	uw.lock.Lock()
	order := slices.Sorted(maps.Keys(uw.writes))
	writes := make([]*pendingWrite, len(order))
	for i, n := range order {
		writes[i] = uw.writes[n]
	}
	uw.lock.Unlock()

	for _, w := range writes {
		p, err := w.Get(ctx)
		if err != nil {
			return nil, err
		}
		if p != nil {
			blocks = append(blocks, *p)
		}
	}
	return blocks, nil
}

// newUploadWriter returns a writer that stores blocks for the owner in ref. size is the content length, or -1
// if unknown. deduplicate is WriteOptions.Deduplicate.
func (s *Store) newUploadWriter(ctx context.Context, b bucket.BucketID, ref block.Ref, key *ssec.Key,
	size int64, deduplicate bool) (*uploadWriter, error) {
	began, err := s.clock.Now(ctx)
	if err != nil {
		return nil, err
	}
	ref.Bucket = b
	// SSE-C encrypts with a random salt, so such blocks are never duplicates.
	upload := s.blocks.NewUpload(block.UploadOptions{
		SingleBlock: size >= 0 && size <= s.blockCapacity(key),
		Deduplicate: key == nil && deduplicate,
	})

	window := int64(inFlightMax)
	if s.blocks.Links.HasSingleReplica() {
		window = singleReplicaInFlightMax
	}

	// After a speculative commit the transfers outlive the request, so they inherit only its timing record.
	tasks := s.newBoundedTasks(timing.With(s.env.Background(), timing.From(ctx)), window)
	return &uploadWriter{
		boundedTasks:  tasks,
		s:             s,
		upload:        upload,
		ref:           ref,
		key:           key,
		cork:          newUploadCork(ctx, s.env, size, s.blockCapacity(key)),
		blockCapacity: s.blockCapacity(key),
		began:         began,
		lock:          s.env.NewLock(),
		writes:        map[int]*pendingWrite{},
	}, nil
}

// storeBody reads body and starts a write for each block, returning once the last write has started. first,
// if not nil, holds the beginning of the body, and storeBody releases it.
func (uw *uploadWriter) storeBody(ctx context.Context, body io.Reader, first *block.Buffer, eof bool) (err error) {
	defer uw.cork.open()
	for buf := first; ; buf = nil {
		if buf == nil {
			if buf, eof, err = uw.s.blocks.Buffers.BufferUpload(ctx, body, uw.blockCapacity); err != nil {
				return err
			}
		}
		if len(buf.Data) == 0 {
			buf.Release()
			return nil
		}
		if err := uw.storeBlock(ctx, buf); err != nil {
			return err
		}
		if eof {
			return nil
		}
	}
}

// acquireBlockSlot is acquireSlot, with the wait charged to the request's earlier blocks.
func (uw *uploadWriter) acquireBlockSlot(ctx context.Context) error {
	defer timing.From(ctx).Begin(timing.Blocks).End()
	if uw.slots.TryAcquire(1) {
		uw.slots.Release(1)
	} else {
		uw.cork.open()
	}
	return uw.acquireSlot(ctx)
}

// storeBlock waits until the uplink admits one block, and starts to store it. It takes ownership of buf.
func (uw *uploadWriter) storeBlock(ctx context.Context, buf *block.Buffer) error {
	err := uw.acquireBlockSlot(ctx)
	if err == nil && uw.size+int64(len(buf.Data)) > PutMax {
		err = fmt.Errorf("body of more than %d bytes: %w: use a multipart upload", int64(PutMax), ErrTooLarge)
	}
	if err != nil {
		buf.Release()
		return err
	}

	uw.size += int64(len(buf.Data))
	buf.Data = uw.s.encryptMessage(uw.key, model.CipherScope{Ref: uw.ref, Size: uw.scopeSize},
		len(uw.blockList), buf.Data)
	h := block.HashOf(buf.Data)
	uw.s.env.Charge(rt.BLAKE3, len(buf.Data))
	admitted, err := uw.admitBlock(ctx, h, buf, uw.ref)
	if err != nil {
		uw.slots.Release(1)
		buf.Release()
		return err
	}

	uw.cork.holdIfMoreFollows(admitted, uw.size)
	uw.recordReference(uw.ref.Owner, h)
	uw.startWrite("put block", func(ctx context.Context, pending func(block.PendingBlock)) error {
		defer uw.slots.Release(1)
		defer buf.Release()
		return admitted.Put(ctx, pending)
	})
	uw.blockList = append(uw.blockList, h)
	uw.appendHash(uw.ref.Owner, h)
	return nil
}

// admitBlock waits until a block may be sent. A block of a copy's source needs only a reference.
func (uw *uploadWriter) admitBlock(ctx context.Context, h block.Hash, buf *block.Buffer,
	ref block.Ref) (*block.AdmittedBlock, error) {
	if uw.source.canShare(h, ref) {
		uw.s.env.Sometimes("a streamed copy referred to a block of its source", true)
		return uw.upload.AdmitDuplicate(h, buf, ref), nil
	}
	return uw.upload.Admit(ctx, h, buf, ref)
}

// addReference starts to add a reference to a block that is already stored, and appends it to the owner's list.
func (uw *uploadWriter) addReference(ctx context.Context, h block.Hash, ref block.Ref) error {
	if err := uw.acquireBlockSlot(ctx); err != nil {
		return err
	}
	uw.recordReference(ref.Owner, h)
	uw.startWrite("refer to block", func(ctx context.Context, pending func(block.PendingBlock)) error {
		defer uw.slots.Release(1)
		return uw.s.blocks.AddReference(ctx, h, ref, pending)
	})
	uw.appendHash(ref.Owner, h)
	return nil
}

// commitFunc writes the final batch of an upload.
type commitFunc func(commitContent, *table.SpeculativeCommit) error

// commitUpload waits until every block is at most one copy short of its quorum, and then calls write to
// commit the final batch with the given content. The second argument of write is nil if all blocks are durable;
// otherwise the commit is speculative. If a speculative commit times out, it is repeated once the blocks are
// durable. size is the declared content length, or -1 if unknown.
func (uw *uploadWriter) commitUpload(ctx context.Context, size int64, write commitFunc) error {
	if err := checkContentLength(size, uw.size); err != nil {
		return err
	}

	// A block that has failed must stop the upload here. As long as no commit was sent, the failure is
	// definite, and the references can be released at once.
	blocks, err := uw.awaitPendingBlocks(ctx)
	if err != nil {
		return err
	}

	// Block lists that are too long for the commit are written as late as possible, because nothing repairs
	// or migrates them until a row refers to them.
	with, err := uw.storeBlockLists(ctx)
	if err != nil {
		return err
	}
	ready := uw.doneFuture(uw.s.env, uw.s.group, timing.From(ctx).Begin(timing.Blocks))

	var unknown error // error of a speculative commit that may have been merged
	if len(blocks) > 0 {
		needs, err := block.MarshalPending(blocks)
		if err != nil {
			return err
		}

		// From here on a replica may merge the rows even if write fails, so cancelUnlessCommitted must keep
		// the references.
		uw.commitSent = true
		err = write(with, &table.SpeculativeCommit{Preconditions: needs, Ready: ready})
		uw.committed = err == nil
		switch timedOut := errors.Is(err, quorum.ErrUnknown); {
		case timedOut && !ready.Done() && uw.s.tables.MayRepeatWrites(uw.s.options.Consistency):
			// The commit timed out while the blocks were still on their way, so the replicas were probably
			// just waiting for them. Commit again once they are durable, but remember that this attempt may
			// yet be merged. Otherwise the table has done that, with the same timestamp.
			uw.s.env.Sometimes("a batch sent ahead ran out of time", true)
			unknown = err
		case timedOut || !errors.Is(err, table.ErrPrecondition):
			// The outcome is final: committed if err is nil, unknown if a replica may have merged the rows, and
			// otherwise a failure that durable blocks would not cure.
			return err
		default:
			// No replica could confirm the blocks, so none has merged the rows, and it is safe to send them again.
			uw.s.env.Sometimes("a batch sent ahead was refused everywhere", true)
		}
	}

	// Replicas merge an ordinary commit at once, so it must wait until all blocks are durable.
	if _, err = ready.Get(ctx); err == nil {
		uw.commitSent = true
		err = write(with, nil)
	}

	// A definite failure of the second attempt does not undo the first, which may still become visible.
	if err != nil && unknown != nil {
		return unknown
	}
	return err
}

// commitObject is commitUpload for a version that consists of the upload's blocks.
func (uw *uploadWriter) commitObject(ctx context.Context, size int64, w objectWrite, v model.Version) (Info, error) {
	var info Info
	err := uw.commitUpload(ctx, size, func(with commitContent, ahead *table.SpeculativeCommit) (err error) {
		info, err = uw.s.commitUnlessReserved(ctx, w, v, with, ahead)
		return err
	})
	return info, err
}

// checkContentLength checks that a body of got bytes matches the declared size. A negative size means that
// none was declared.
func checkContentLength(size, got int64) error {
	if size >= 0 && got != size {
		return fmt.Errorf("body has %d bytes, but %d were declared: %w", got, size, io.ErrUnexpectedEOF)
	}
	return nil
}
