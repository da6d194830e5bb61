package local

import (
	"bytes"
	"context"

	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// backlogPage is the number of entries of a queue that are counted in one transaction after a start.
const backlogPage = 4096

// QueueBacklog keeps the counts of a durable queue in memory, reports its length as the progress of a job, and wakes
// the job's worker. A job pass begins whenever the queue becomes non-empty.
//
// A start counts only the first page of a queue, and the rest is counted while the queue is in use. The counts cover
// the keys below a cursor. The cursor moves only in write transactions, which are serialized with all changes to the
// queue, so each change is either seen by the count or applied to it, and never both.
type QueueBacklog struct {
	env    rt.Env
	kv     kv.Store
	job    *job.Job
	prefix []byte
	// tally adds an entry to the queue's own counts, or subtracts it if delta is -1. It is called with lock held.
	tally func(key, value []byte, delta int64)

	lock      rt.Locker
	length    int64
	uncounted []byte // the first key that has not been counted, or nil if all have
	additions int64
}

func newBacklog(c Config, j *job.Job, prefix []byte) *QueueBacklog {
	return &QueueBacklog{
		env:    c.Env,
		kv:     c.KV,
		job:    j,
		prefix: prefix,
		lock:   c.Env.NewLock(),
		tally:  func(_, _ []byte, _ int64) {},
	}
}

// countFirstPage begins to count the entries from before the start. It must precede all changes to the queue.
func (b *QueueBacklog) countFirstPage() error {
	return b.kv.View(func(r kv.Reader) error { b.countPage(r, b.prefix); return nil })
}

// countRemainingPages completes the count. It must not run concurrently with itself.
func (b *QueueBacklog) countRemainingPages(ctx context.Context) error {
	for from := b.firstUncounted(); from != nil; from = b.firstUncounted() {
		// Read the page into the cache first, so that the writes of clients do not wait for a disk's seeks.
		if err := b.kv.View(func(r kv.Reader) error { b.readPage(r, from); return nil }); err != nil {
			return err
		}
		if err := b.kv.Update(ctx, func(w kv.Writer) error { b.countPage(w, from); return nil }); err != nil {
			return err
		}
	}
	return nil
}

// readPage returns a page of entries, and the key that follows it, if any.
func (b *QueueBacklog) readPage(r kv.Reader, from []byte) (keys, values [][]byte, next []byte) {
	limit := b.env.BatchLimit("block: queue entries counted per page", backlogPage)
	r.Ascend(from, kv.PrefixEnd(b.prefix), func(key, value []byte) bool {
		if len(keys) == limit {
			next = bytes.Clone(key)
			return false
		}
		keys, values = append(keys, bytes.Clone(key)), append(values, bytes.Clone(value))
		return true
	})
	return keys, values, next
}

func (b *QueueBacklog) countPage(r kv.Reader, from []byte) {
	keys, values, next := b.readPage(r, from)
	b.lock.Lock()
	defer b.lock.Unlock()
	for i, key := range keys {
		b.tally(key, values[i], 1)
	}
	b.uncounted = next
	if len(keys) > 0 {
		b.growLocked(int64(len(keys)))
	}
}

func (b *QueueBacklog) growLocked(entries int64) {
	// The length is negative if the callback of a removal has overtaken that of the addition. The job has then
	// included the entry in its total already.
	unreported := entries + min(b.length, 0)
	if b.length == 0 {
		b.job.BeginPass(entries)
	} else if unreported > 0 {
		b.job.AddToTotal(unreported)
	}
	b.length += entries
}

// trackChange updates the counts once a transaction has committed that changes the value of an entry. A nil value
// stands for no entry. The slices must remain valid after the transaction.
func (b *QueueBacklog) trackChange(tx *replica.Tx, key, before, after []byte) {
	isCounted := b.isKeyCounted(key)
	tx.AfterCommit(func() {
		if isCounted {
			b.applyChange(key, before, after)
		}
		if before == nil {
			b.job.Wake()
		}
	})
}

func (b *QueueBacklog) applyChange(key, before, after []byte) {
	b.lock.Lock()
	defer b.lock.Unlock()
	if before != nil {
		b.tally(key, before, -1)
	} else {
		b.additions++
		b.growLocked(1)
	}
	if after != nil {
		b.tally(key, after, 1)
	} else {
		b.length--
		b.job.AddDone(1)
	}
}

func (b *QueueBacklog) firstUncounted() []byte {
	b.lock.Lock()
	defer b.lock.Unlock()
	return b.uncounted
}

// isKeyCounted reports whether the counts cover a key. The result is stable only within a write transaction.
func (b *QueueBacklog) isKeyCounted(key []byte) bool {
	uncounted := b.firstUncounted()
	return uncounted == nil || bytes.Compare(key, uncounted) < 0
}

// IsCounted reports whether all entries from before the node's start have been counted.
func (b *QueueBacklog) IsCounted() bool { return b.firstUncounted() == nil }

// Len returns the number of queued blocks. Until IsCounted, the result may be too low, but is never 0.
func (b *QueueBacklog) Len() int64 {
	b.lock.Lock()
	defer b.lock.Unlock()
	if b.uncounted != nil {
		return max(1, b.length)
	}
	return b.length
}

// Additions returns a number that grows when blocks enter the queue.
func (b *QueueBacklog) Additions() int64 {
	b.lock.Lock()
	defer b.lock.Unlock()
	return b.additions
}
