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
	"granary/core/rt"
	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// inFlightMax is how many blocks one request may have on their way at once.
const inFlightMax = 16

// boundedTasks is a group of tasks of one request, such as the transfers of an upload's blocks. If one task
// fails, the group fails.
type boundedTasks struct {
	group  *rt.Group
	slots  *rt.Semaphore
	failed *rt.Future[struct{}]
}

func (s *Store) newBoundedTasks(ctx context.Context) boundedTasks {
	return boundedTasks{group: rt.NewGroup(s.env, ctx), slots: rt.NewSemaphore(s.env, inFlightMax),
		failed: rt.NewFuture[struct{}](s.env)}
}

// spawn starts a task of the group.
func (e boundedTasks) spawn(name string, f func(context.Context) error) {
	e.group.Go(name, func(ctx context.Context) error {
		err := harmless(f(ctx))
		if err != nil {
			e.failed.Set(struct{}{}, err)
		}
		return err
	})
}

// slot waits until one more block may be on its way. The caller calls slots.Release(1) when the block has
// arrived. slot fails if the group has failed.
func (e boundedTasks) slot(ctx context.Context) error {
	if err := e.slots.Acquire(ctx, 1); err != nil {
		return err
	}
	if !e.failed.Done() {
		return nil
	}
	e.slots.Release(1)
	_, err := e.failed.Get(ctx)
	return err
}

// wait waits for all tasks, and returns the first error.
func (e boundedTasks) wait() error { return e.group.Wait() }

// ready returns a future that is set when all tasks have ended. The node's group waits for them. No task may
// be spawned after this call.
func (e boundedTasks) ready(env rt.Env, node *rt.Group) *rt.Future[struct{}] {
	ready := rt.NewFuture[struct{}](env)
	node.Go("effort", func(context.Context) error {
		ready.Set(struct{}{}, e.wait())
		return nil
	})
	return ready
}

// abandon cancels the writes in progress, unless the object is complete without them.
func (g *uploadWriter) abandon() {
	if !g.detached {
		g.boundedTasks.abandon()
	}
}

// abandon cancels all tasks, and waits until they have ended.
func (e boundedTasks) abandon() {
	e.group.Cancel()
	e.group.Wait()
}

// harmless takes the doubt out of a failed write of rows that nothing refers to yet: whether they are there
// or not, nothing became visible.
func harmless(err error) error {
	if e := (*quorum.Error)(nil); errors.As(err, &e) && e.Unknown {
		known := *e
		known.Unknown = false
		return &known
	}
	return err
}

// uploadWriter cuts a body into blocks and stores them under one owner while it is still being read.
type uploadWriter struct {
	boundedTasks
	s      *Store
	ref    block.Ref
	key    *ssec.Key // encrypts the blocks, if not nil
	sized  int64     // what their subject has for a size
	room   int64     // of a block, for content
	hashes []byte    // since the last full segment
	blocks int
	size   int64
	began  hlc.Stamp

	lock     rt.Locker
	started  int                   // writes, so far
	writes   map[int]*pendingWrite // in progress or failed
	detached bool                  // the object is complete; the writes in progress may end later
}

// pendingWrite is a write that the final batch refers to, of a block or a block list. It is set when the
// write is durable, or as soon as a block lacks only one copy.
type pendingWrite = rt.Future[*block.Pending]

// startWrite starts a write that the final batch refers to.
func (g *uploadWriter) startWrite(name string,
	f func(ctx context.Context, pending func(block.Pending)) error) {
	write := rt.NewFuture[*block.Pending](g.s.env)
	g.lock.Lock()
	n := g.started
	g.started++
	g.writes[n] = write
	g.lock.Unlock()
	g.spawn(name, func(ctx context.Context) error {
		err := harmless(f(ctx, func(p block.Pending) { write.Set(&p, nil) }))
		write.Set(nil, err)
		if err == nil {
			g.lock.Lock()
			defer g.lock.Unlock()
			delete(g.writes, n)
		}
		return err
	})
}

// pending waits until every write is durable, but for blocks that lack one copy each. It returns these.
func (g *uploadWriter) pending(ctx context.Context) (blocks []block.Pending, err error) {
	g.lock.Lock()
	order := slices.Sorted(maps.Keys(g.writes))
	writes := make([]*pendingWrite, len(order))
	for i, n := range order {
		writes[i] = g.writes[n]
	}
	g.lock.Unlock()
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

// newUploadWriter returns the writer of an owner's blocks.
func (s *Store) newUploadWriter(ctx context.Context, b bucket.BucketID, ref block.Ref,
	key *ssec.Key) (*uploadWriter, error) {
	began, err := s.clock.Now(ctx)
	if err != nil {
		return nil, err
	}
	ref.Bucket = b
	return &uploadWriter{boundedTasks: s.newBoundedTasks(s.env.Background()), s: s, ref: ref, key: key,
		room: s.room(key), began: began, lock: s.env.NewLock(), writes: map[int]*pendingWrite{}}, nil
}

// read stores a body. first, if not nil, holds its beginning; read releases it. It returns when the last
// block is on its way.
func (g *uploadWriter) read(ctx context.Context, body io.Reader, first *block.Buffer, eof bool) (err error) {
	for buf := first; ; buf = nil {
		if buf == nil {
			if buf, eof, err = g.s.blocks.Fill(ctx, body, g.room); err != nil {
				return err
			}
		}
		if len(buf.Data) == 0 {
			buf.Release()
			return nil
		}
		if err := g.add(ctx, buf); err != nil || eof {
			return err
		}
	}
}

// add starts to store one block, and releases buf.
func (g *uploadWriter) add(ctx context.Context, buf *block.Buffer) error {
	err := g.slot(ctx)
	if err == nil && g.size+int64(len(buf.Data)) > PutMax {
		err = fmt.Errorf("body of more than %d bytes: %w: use a multipart upload", int64(PutMax), ErrTooLarge)
	}
	if err != nil {
		buf.Release()
		return err
	}
	g.size += int64(len(buf.Data))
	buf.Data = g.s.encrypt(g.key, subject{g.ref, g.sized}, g.blocks, buf.Data)
	h := block.HashOf(buf.Data)
	g.s.env.Charge(rt.BLAKE3, len(buf.Data))
	g.startWrite("put block", func(ctx context.Context, pending func(block.Pending)) error {
		defer g.slots.Release(1)
		defer buf.Release()
		return g.s.blocks.Put(ctx, h, buf, g.ref, pending)
	})
	return g.list(h)
}

// list adds a block's hash to the block list, and starts to store the list's segment when it is full.
func (g *uploadWriter) list(h block.Hash) error {
	g.hashes = append(g.hashes, h[:]...)
	g.blocks++
	if g.blocks%segmentBlocks != 0 {
		return nil
	}
	full, segment := contentRow{Hashes: g.hashes, Began: g.began}, g.blocks/segmentBlocks-1
	g.hashes = nil
	g.startWrite("put block list", func(ctx context.Context, _ func(block.Pending)) error {
		return g.s.saveList(ctx, g.ref, segment, full)
	})
	return nil
}

// finish waits until every block lacks at most one copy, and commits. write writes the final batch, with the
// given rows. Its second argument is nil if all blocks are durable; else the commit is speculative. If that
// times out, finish commits again once the blocks are durable. It does not where a monotonic read may have
// seen the first commit. size is the announced length of the body, -1 if there is none.
func (g *uploadWriter) finish(ctx context.Context, size int64, write func([]replica.Row,
	*table.Speculative) error) error {
	if err := announced(size, g.size); err != nil {
		return err
	}
	with, err := g.last()
	if err != nil {
		return err
	}
	blocks, err := g.pending(ctx)
	if err != nil {
		return err
	}
	ready := g.ready(g.s.env, g.s.group)
	var unknown error // of a speculative commit that may have been merged
	if len(blocks) > 0 {
		needs, err := block.MarshalPending(blocks)
		if err != nil {
			return err
		}
		err = write(with, &table.Speculative{Preconditions: needs, Ready: ready})
		g.detached = err == nil
		switch timedOut := errors.Is(err, quorum.ErrUnknown); {
		case timedOut && !ready.Done() && table.ConsistencyOf(ctx) != table.Monotonic:
			g.s.env.Sometimes("a batch sent ahead ran out of time", true)
			unknown = err
		case timedOut || !errors.Is(err, table.ErrPrecondition):
			return err
		default:
			g.s.env.Sometimes("a batch sent ahead was refused everywhere", true)
		}
	}
	if _, err = ready.Get(ctx); err == nil {
		err = write(with, nil)
	}
	if err != nil && unknown != nil {
		return unknown
	}
	return err
}

// last returns the last segment of the block list, if it is not full.
func (g *uploadWriter) last() ([]replica.Row, error) {
	if len(g.hashes) == 0 {
		return nil, nil
	}
	sort := contentSort([]byte(g.ref.Key), g.ref.Owner, (g.blocks-1)/segmentBlocks)
	row, err := g.s.rows.contents.Row(sort, contentRow{Hashes: g.hashes})
	return []replica.Row{row}, err
}

// announced checks the length of a body.
func announced(size, got int64) error {
	if size >= 0 && got != size {
		return fmt.Errorf("body of %d bytes where %d were announced: %w", got, size, io.ErrUnexpectedEOF)
	}
	return nil
}
