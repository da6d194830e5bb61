package mail

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/rt"
)

const (
	// batchMax bounds the messages of one claim.
	batchMax = 10_000
	// claimWait is how long a reader waits for a pending claim below a message. blobWait is how long the
	// writer lets it wait for a blob.
	claimWait = 2 * time.Second
	blobWait  = claimWait / 2
	// overlapMax bounds the bytes that are stored while their UIDs are claimed. More are stored first.
	overlapMax = 1 << 20
	// hintFor is how long a server believes that it knows the greatest UID that anybody has claimed.
	hintFor = time.Second
)

// appender gives UIDs to the new messages of one mailbox, for all who wait at this server at once. It needs
// no key of the user. Source: DESIGN.md, "UIDs".
type appender struct {
	*user
	id MailboxID

	// The server's lock guards the rest.
	waiting   []*addition
	running   bool          // a task serves waiting
	top       UID           // the greatest that anybody has claimed, as far as known
	hintUntil time.Duration // 0: never known
}

// addition is a request to add messages.
type addition struct {
	entries []entry
	ready   *rt.Future[struct{}] // its blobs are stored
	done    *rt.Future[UID]      // the first UID; errCollision: it was not ready in time
}

func (u *user) appender(id MailboxID) *appender {
	u.lock.Lock()
	defer u.lock.Unlock()
	if u.appenders[id] == nil {
		u.appenders[id] = &appender{user: u, id: id}
	}
	return u.appenders[id]
}

// append stores messages, and adds them to a mailbox. An error of confirm prevents the addition.
func (u *user) append(ctx context.Context, id MailboxID, list []NewMessage,
	confirm func(context.Context) error) ([]UID, error) {
	entries, size := make([]entry, len(list)), int64(0)
	for i, m := range list {
		if int64(len(m.Bytes)) > u.config.MessageMax {
			return nil, fmt.Errorf("%w: %d bytes, at most %d", ErrTooBig, len(m.Bytes), u.config.MessageMax)
		} else if m.Date.IsZero() {
			m.Date = u.env.Wall()
		}
		entries[i] = entry{Blob: u.newID(), Size: uint32(len(m.Bytes)), Date: dateOf(m.Date), Flags: m.Flags}
		size += int64(len(m.Bytes))
	}
	if err := u.checkQuota(ctx, size); err != nil {
		return nil, err
	}
	store := func(ctx context.Context) error {
		return rt.Each(ctx, u.env, "mail blobs", 16, len(list)+1, func(ctx context.Context, i int) error {
			if i > 0 {
				return u.storeBlob(ctx, entries[i-1].Blob, list[i-1].Bytes)
			}
			return confirm(ctx)
		})
	}
	if size > overlapMax || len(list) > 8 {
		if err := store(ctx); err != nil {
			return nil, err
		}
		store = nothing
	}
	uids, err := u.appender(id).add(ctx, entries, store)
	if err == nil {
		u.addUsage(size)
	}
	return uids, err
}

// add adds entries, and returns their UIDs. prepare runs while they are claimed; only after it has succeeded
// can anybody see the entries.
func (a *appender) add(ctx context.Context, entries []entry, prepare func(context.Context) error) (
	uids []UID, err error) {
	ready := rt.NewFuture[struct{}](a.env)
	prepared := a.start(ctx, func(ctx context.Context) error {
		err := rt.Guard(a.env, "mail blobs", func() error { return prepare(ctx) })
		ready.Set(struct{}{}, err)
		return err
	})
	for part := range slices.Chunk(entries, batchMax) {
		var first UID
		if first, err = a.enqueue(part, ready).Get(ctx); errors.Is(err, errCollision) {
			if _, err = ready.Get(ctx); err == nil {
				first, err = a.enqueue(part, ready).Get(ctx)
			}
		}
		if err != nil {
			break
		}
		for i := range part {
			uids = append(uids, first+UID(i))
		}
	}
	if failed := prepared(); failed != nil {
		return nil, failed
	}
	a.lock.Lock()
	m := a.open()
	a.lock.Unlock()
	if m != nil && err == nil {
		m.adopt(ctx)
	}
	return uids, err
}

func (a *appender) enqueue(entries []entry, ready *rt.Future[struct{}]) *rt.Future[UID] {
	add := &addition{entries, ready, rt.NewFuture[UID](a.env)}
	a.lock.Lock()
	a.waiting = append(a.waiting, add)
	a.lock.Unlock()
	a.wake()
	return add.done
}

// wake starts the task that serves the waiting additions, unless it runs.
func (a *appender) wake() {
	a.lock.Lock()
	running := a.running
	a.running = true
	a.lock.Unlock()
	if running {
		return
	}
	a.background("append", func(ctx context.Context) error {
		for err := a.readTop(ctx); ; err = nil {
			batch, n := a.nextBatch()
			if batch == nil {
				return nil
			} else if err == nil {
				err = rt.Guard(a.env, "mail append", func() error { return a.commit(ctx, batch, n) })
			}
			for _, add := range batch {
				add.done.Set(0, err) // for those without a UID
			}
		}
	})
}

// nextBatch takes waiting additions with n entries together. If there is none, the task must end.
func (a *appender) nextBatch() (batch []*addition, n int) {
	a.lock.Lock()
	defer a.lock.Unlock()
	for len(a.waiting) > 0 && n+len(a.waiting[0].entries) <= batchMax {
		n += len(a.waiting[0].entries)
		batch, a.waiting = append(batch, a.waiting[0]), a.waiting[1:]
	}
	if a.running = batch != nil; !a.running {
		a.waiting = nil
	}
	return batch, n
}

// commit claims n UIDs, and writes the entries of the additions that are ready.
func (a *appender) commit(ctx context.Context, batch []*addition, n int) error {
	r, prev, err := a.claim(ctx, n)
	if err != nil {
		return err
	}
	short, cancel := a.env.WithTimeout(ctx, blobWait)
	defer cancel()
	firsts := make([]UID, len(batch))
	for i, add := range batch {
		if _, err := add.ready.Get(short); err != nil {
			a.env.Sometimes("mail blob not ready for its claim", !add.ready.Done())
			add.done.Set(0, errCollision)
			continue
		}
		firsts[i] = r.First + UID(len(r.record.Entries))
		r.record.Entries = append(r.record.Entries, add.entries...)
	}
	if err := a.settle(ctx, r, prev); err != nil {
		return err
	}
	a.lock.Lock()
	if m := a.open(); m != nil && r.Stamp != 0 {
		m.offered = r
	}
	a.lock.Unlock()
	for i, add := range batch {
		add.done.Set(firsts[i], nil)
	}
	return nil
}

// open returns a mailbox if a session has it open; else nil. The caller holds the lock.
func (a *appender) open() *Mailbox {
	if a.account == nil || a.account.boxes[a.id] == nil || a.account.boxes[a.id].opened == 0 {
		return nil
	}
	return a.account.boxes[a.id]
}

// settle ends a claim: with the entries of its record, or by leaving it.
func (a *appender) settle(ctx context.Context, r *row, prev uint64) error {
	if r.Since = 0; len(r.record.Entries) > 0 {
		a.stamp(r, prev)
	}
	for _, e := range r.record.Entries {
		r.Bytes += int64(e.Size)
	}
	return a.write(ctx, a.id, r)
}

// claim returns a pending row with n UIDs that nobody else will use, and the greatest stamp that it saw.
//
// Errors: ErrLimit. Cost: two round trips; three if another server has claimed since this one did.
func (a *appender) claim(ctx context.Context, n int) (r *row, prev uint64, err error) {
	err = a.retry(ctx, func(attempt int) error {
		// After two collisions it leaps ahead, or a busy server could be ahead of it for ever.
		leap := a.env.Rand("mail").Uint64N(1 << max(0, 2*min(attempt-1, 5)))
		if r, prev, err = a.try(ctx, n, leap); errors.Is(err, errOutdated) {
			r, prev, err = a.try(ctx, n, leap)
		}
		return err
	})
	return r, prev, err
}

// errOutdated means that a claim began below the greatest UID, which the server did not know.
var errOutdated = fmt.Errorf("%w a while ago", errCollision)

// try claims n UIDs. It writes first and looks then: so of two servers at least one sees the other, and
// leaves. A server that has not looked lately also looks while it writes, to learn of a failure sooner.
//
// Errors: errCollision, errOutdated, ErrLimit.
func (a *appender) try(ctx context.Context, n int, leap uint64) (r *row, prev uint64, err error) {
	a.lock.Lock()
	first, lately := uint64(a.top)+1+leap, a.env.Now() < a.hintUntil
	a.top = UID(min(first+uint64(n)-1, math.MaxUint32))
	a.lock.Unlock()
	if first+uint64(n) > math.MaxUint32 {
		return nil, 0, fmt.Errorf("%w: the mailbox has used all UIDs; move its messages to a new one",
			ErrLimit)
	}
	r = &row{First: UID(first), last: UID(first) + UID(n) - 1, Since: max(a.env.Wall().Unix(), 1)}
	r.key = claimKey(r.last, a.randomDigits())
	early := func() error { return nil }
	if !lately {
		early = a.start(ctx, func(ctx context.Context) error {
			if _, err := a.look(ctx, r); errors.Is(err, errCollision) {
				return errOutdated
			}
			return nil // the second look decides
		})
	}
	failed := a.write(ctx, a.id, r)
	if err = early(); failed != nil {
		return nil, 0, failed
	} else if err == nil {
		prev, err = a.look(ctx, r)
		a.env.Sometimes("mail claims collided", errors.Is(err, errCollision))
	}
	if err != nil {
		a.background("leave a claim", func(ctx context.Context) error { return a.settle(ctx, r, 0) })
	}
	return r, prev, err
}

// newest is the search for the greatest rows with a prefix. Deleted ones count: a checkpoint may have them.
func (a *appender) newest(prefix string, n int) client.Search {
	return client.Search{PK: partitionOf(a.id), Prefix: prefix, Reverse: true, Limit: n, Tombstones: true}
}

// look returns the greatest stamp that it sees, and errCollision if another claim reaches up to this one.
func (a *appender) look(ctx context.Context, claim *row) (prev uint64, err error) {
	found, err := a.search(ctx, a.newest(claimPrefix, 3), a.newest(changePrefix, 1),
		a.newest(conditionalPrefix, 1), single(partitionOf(a.id), pointerKey))
	if err != nil {
		return 0, err
	}
	p, err := load[pointer](valueOf(found[3]...), kindPointer)
	if err != nil {
		return 0, err
	}
	prev, top, alone := p.Stamp, UID(0), true
	for _, item := range slices.Concat(found[:3]...) {
		r, err := decodeRow(item)
		if err != nil {
			return 0, err
		}
		prev, top = max(prev, r.Stamp), max(top, r.last)
		alone = alone && (r.key == claim.key || r.last < claim.First)
	}
	if a.learnTop(top); !alone {
		return 0, errCollision
	}
	return prev, nil
}

// readTop reads the greatest UID, unless the server has known it at some time.
func (a *appender) readTop(ctx context.Context) (err error) {
	a.lock.Lock()
	known := a.hintUntil != 0
	a.lock.Unlock()
	if !known {
		_, err = a.look(ctx, &row{First: math.MaxUint32})
	}
	return err
}

// learnTop notes a UID that somebody has claimed.
func (a *appender) learnTop(uid UID) {
	a.lock.Lock()
	defer a.lock.Unlock()
	a.top, a.hintUntil = max(a.top, uid), a.env.Now()+hintFor
}
