package local

import (
	"context"
	"encoding/binary"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/table/replica"
)

const (
	// digestRowsMax is the number of reference rows above which a block keeps its copies. So many owners share it
	// that coding would save little.
	digestRowsMax = 1024
)

// TrimBacklog describes the copies on this node that are waiting to be replaced by fragments.
type TrimBacklog struct {
	Blocks int64 `cbor:"1,keyasint,omitempty"`
	Bytes  int64 `cbor:"2,keyasint,omitempty"` // stored size of the copies
	// Waiting says why the latest pass left due copies in place, as a clause such as "waiting for node a". It is
	// empty if it left none.
	Waiting string `cbor:"3,keyasint,omitempty"`
}

// keyTrim is the key prefix of the trim queue, which lists the copies that may be replaced by fragments:
//
//	keyTrim | hash -> wall time in ms when queued, 8 bytes | stored size of the copy, 8 bytes
var keyTrim = []byte(keyspace.BlockTrimQueue)

const trimEntryLen = 16

// TrimQueue is the durable queue of the copies that may be replaced by fragments. It is safe for concurrent use.
type TrimQueue struct {
	*QueueBacklog
	tables       *replica.Store
	rows         *RefTable
	placement    *Placement
	trimDelay    time.Duration
	codedSizeMin int
	bytes        atomic.Int64           // total size of the queued copies
	waiting      atomic.Pointer[string] // TrimBacklog.Waiting of the latest pass
}

// Delay returns Config.TrimDelay, or its default.
func (q *TrimQueue) Delay() time.Duration { return q.trimDelay }

// SetWaiting records why the latest pass left due copies in place. reason is nil if it left none.
func (q *TrimQueue) SetWaiting(reason *string) { q.waiting.Store(reason) }

// Digest returns a hash of the owners of a block's live references, or nil unless this node has a copy and all those
// references are coded.
func (q *TrimQueue) Digest(h Hash) (digest []byte, err error) {
	err = q.tables.ViewLocal(h[:], func(r *replica.Reader) error { digest, err = q.trimDigest(r, h); return err })
	return digest, err
}

// Backlog returns this node's backlog of copies to trim. It does not block.
func (q *TrimQueue) Backlog() TrimBacklog {
	b := TrimBacklog{Blocks: q.Len(), Bytes: q.bytes.Load()}
	if waiting := q.waiting.Load(); waiting != nil && b.Blocks > 0 {
		b.Waiting = *waiting
	}
	return b
}

// tallyBytes implements QueueBacklog.tally.
func (q *TrimQueue) tallyBytes(_, entry []byte, delta int64) {
	q.bytes.Add(delta * trimEntrySize(entry))
}

// trimDigest returns the digest of a block's live references, or nil unless this node has a copy and all those
// references are coded.
func (q *TrimQueue) trimDigest(rows *replica.Reader, h Hash) ([]byte, error) {
	if !hasCopy(rows.Records(), h) {
		return nil, nil
	}
	return q.rows.codedRefsDigest(rows)
}

// codedRefsDigest returns a hash of the owners of a block's live references. It returns nil if there are none, if
// any is not coded, or if the block has more than digestRowsMax rows.
func (r *RefTable) codedRefsDigest(rows *replica.Reader) ([]byte, error) {
	var owners []byte
	scanned, eligible := 0, true
	err := r.refs.Scan(rows, nil, nil, func(owner []byte, v refRow) bool {
		scanned++
		if v.isLive() {
			owners = append(owners, owner...)
		}
		eligible = scanned <= digestRowsMax && (v.Coded || !v.isLive())
		return eligible
	})
	if err != nil {
		return nil, err
	}
	if !eligible || len(owners) == 0 {
		return nil, nil
	}
	digest := HashOf(owners)
	return digest[:], nil
}

// DropObsolete removes blocks from the queue, unless they have become trimmable again since they were examined.
func (q *TrimQueue) DropObsolete(ctx context.Context, hashes []Hash) error {
	if len(hashes) == 0 {
		return nil
	}
	return q.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		for _, h := range hashes {
			tx := rows(h[:])
			digest, err := q.trimDigest(&tx.Reader, h)
			if err != nil {
				return err
			}
			if digest == nil || (!q.placement.isLayoutChanging(tx.Records()) && !q.placement.CodeEnabled()) {
				q.unqueueTrim(tx, h)
			}
		}
		return nil
	})
}

func trimQueueKey(h Hash) []byte { return slices.Concat(keyTrim, h[:]) }

func trimEntrySize(entry []byte) int64 { return int64(binary.BigEndian.Uint64(entry[8:])) }

// isTrimCandidate reports whether a present block is a large copy that is not in the trim queue, and whose first
// live reference is coded. The trim job examines the other references, and copes with unreadable ones.
func (q *TrimQueue) isTrimCandidate(rows *replica.Reader, h Hash, p presence) (coded bool) {
	if !p.IsCopy() || p.size < int64(q.codedSizeMin) || rows.Records().Get(trimQueueKey(h)) != nil {
		return false
	}
	err := q.rows.refs.Scan(rows, nil, nil, func(_ []byte, v refRow) bool {
		coded = v.isLive() && v.Coded
		return !v.isLive()
	})
	return coded || err != nil
}

// queueTrimIfCoded adds a block to the trim queue if the layout has a code and the block is a candidate.
func (q *TrimQueue) queueTrimIfCoded(tx *replica.Tx, h Hash) {
	if !q.placement.isLayoutChanging(tx.Records()) && !q.placement.CodeEnabled() {
		return
	}
	p, present := readPresence(tx.Records(), h)
	if !present || !q.isTrimCandidate(&tx.Reader, h, p) {
		return
	}
	entry := binary.BigEndian.AppendUint64(nil, uint64(wallMillis(q.env, 0)))
	entry = binary.BigEndian.AppendUint64(entry, uint64(p.size))
	tx.Records().Put(trimQueueKey(h), entry)
	q.trackChange(tx, trimQueueKey(h), nil, entry)
}

// unqueueTrim removes a block from the trim queue, if it is there.
func (q *TrimQueue) unqueueTrim(tx *replica.Tx, h Hash) {
	entry := tx.Records().Get(trimQueueKey(h))
	if entry == nil {
		return
	}
	q.trackChange(tx, trimQueueKey(h), slices.Clone(entry), nil)
	tx.Records().Delete(trimQueueKey(h))
}

// ListDue reads up to limit entries of the trim queue, starting at cursor from, or at the beginning if that is
// empty. It returns the blocks that have waited for the trim delay. next is nil after the last page.
func (q *TrimQueue) ListDue(from []byte, limit int) (due []Hash, next []byte, err error) {
	if len(from) == 0 {
		from = keyTrim
	}
	now := wallMillis(q.env, 0)
	delay := q.trimDelay.Milliseconds()
	seen := 0
	err = kv.Ascend(q.kv, from, kv.PrefixEnd(keyTrim), func(k, entry []byte) bool {
		seen++
		if seen > limit {
			next = slices.Clone(k)
			return false
		}
		// A negative age means that the clock was set back.
		if age := now - int64(binary.BigEndian.Uint64(entry)); age < 0 || age >= delay {
			due = append(due, Hash(k[len(keyTrim):]))
		}
		return true
	})
	return due, next, err
}
