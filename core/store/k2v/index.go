package k2v

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// PartitionStats counts the items, conflicts, values and bytes under one partition key.
type PartitionStats struct {
	Entries   int64 `cbor:"1,keyasint,omitempty"` // live items
	Conflicts int64 `cbor:"2,keyasint,omitempty"` // items with more than one value
	Values    int64 `cbor:"3,keyasint,omitempty"` // live values
	Bytes     int64 `cbor:"4,keyasint,omitempty"` // total size of the live values
}

func statsOfItem(d crdt.DVVS) (c PartitionStats) {
	values := d.DistinctValues()
	for _, v := range values {
		if !v.Deleted {
			c.Entries = 1
			c.Values = c.Values + 1
			c.Bytes = c.Bytes + int64(len(v.Bytes))
		}
	}
	if len(values) > 1 {
		c.Conflicts = 1
	}
	return c
}

func (s PartitionStats) addSigned(o PartitionStats, sign int64) PartitionStats {
	return PartitionStats{s.Entries + sign*o.Entries, s.Conflicts + sign*o.Conflicts, s.Values + sign*o.Values,
		s.Bytes + sign*o.Bytes}
}

// writeProgress measures how many writes of a partition key a replica has seen. Newest is the newest time in the
// causal context of any item that the replica has ever stored. High and Low form the 128-bit sum of all times
// in the contexts of its current items. A replica that has seen strictly more writes than another has a
// greater sum. Purging tombstones lowers the sum, so Newest is compared first.
type writeProgress struct {
	_      struct{} `cbor:",toarray"`
	Newest uint64
	High   uint64
	Low    uint64
}

func (p writeProgress) addItem(d crdt.DVVS) writeProgress {
	var carry uint64
	for _, dot := range d.Context() {
		p.Newest = max(p.Newest, dot.Time)
		p.Low, carry = bits.Add64(p.Low, dot.Time, 0)
		p.High += carry
	}
	return p
}

func (p writeProgress) removeItem(d crdt.DVVS) writeProgress {
	var borrow uint64
	for _, dot := range d.Context() {
		p.Low, borrow = bits.Sub64(p.Low, dot.Time, 0)
		p.High -= borrow
	}
	return p
}

func (p writeProgress) less(o writeProgress) bool {
	return cmp.Or(cmp.Compare(p.Newest, o.Newest), cmp.Compare(p.High, o.High), cmp.Compare(p.Low, o.Low)) < 0
}

// sameItems reports whether two progress values have the same sum of write times, and so describe the same
// set of current items.
func (p writeProgress) sameItems(o writeProgress) bool { return p.High == o.High && p.Low == o.Low }

// isEmpty reports whether the replica has no items under the partition key.
func (p writeProgress) isEmpty() bool { return p.sameItems(writeProgress{}) }

// replicaCount is one replica's statistics for a partition key.
type replicaCount struct {
	// At orders the successive counts of a replica. In an index row it is the timestamp at which the count
	// was sent. In the replica's local record it serves as a version number.
	At       uint64         `cbor:"1,keyasint"`
	Progress writeProgress  `cbor:"2,keyasint"`
	Counts   PartitionStats `cbor:"3,keyasint"`
	// SortKeyBytes is the total length of the sort keys of the live items, which quotas charge.
	SortKeyBytes int64 `cbor:"4,keyasint,omitempty"`
}

// addItem adds an item to the totals, or subtracts it if sign is -1.
func (c *replicaCount) addItem(sort []byte, state crdt.DVVS, sign int64) {
	item := statsOfItem(state)
	c.Counts = c.Counts.addSigned(item, sign)
	c.SortKeyBytes += sign * item.Entries * int64(len(sort))
}

// Join returns the later of two counts from the same replica. A correct replica never produces two counts
// with the same time; if it does, the greater numbers win, so that the index still converges.
func (c replicaCount) Join(o replicaCount) replicaCount {
	if o.At > c.At || (o.At == c.At && c.lessThan(o)) {
		return o
	}
	return c
}

func (c replicaCount) lessThan(o replicaCount) bool {
	if c.Progress != o.Progress {
		return c.Progress.less(o.Progress)
	}
	a, b := c.Counts, o.Counts
	return cmp.Or(cmp.Compare(a.Entries, b.Entries), cmp.Compare(a.Conflicts, b.Conflicts),
		cmp.Compare(a.Values, b.Values), cmp.Compare(a.Bytes, b.Bytes), cmp.Compare(c.SortKeyBytes, o.SortKeyBytes)) < 0
}

// indexRow is a row of the index table, holding each replica's count for one K2V partition key. Its table
// partition key is the bucket ID, and its sort key is the K2V partition key.
type indexRow struct {
	Replicas crdt.Map[rt.NodeID, replicaCount] `cbor:"1,keyasint"`
}

// Join merges two replicas' copies of the row. It implements crdt.Lattice.
func (r indexRow) Join(o indexRow) indexRow { return indexRow{r.Replicas.Join(o.Replicas)} }

// mostCurrentCount returns the count with the greatest progress among the current replicas. A former replica
// may have a write that was never acknowledged, so its count is used only until a current replica has
// reported. If replicas is empty, all counts are considered.
func (r indexRow) mostCurrentCount(replicas []rt.NodeID) (best replicaCount) {
	for _, present := range []bool{true, false} {
		for id, c := range r.Replicas.All() {
			if slices.Contains(replicas, id) == present && best.Progress.less(c.Progress) {
				best = c
			}
		}
		if best != (replicaCount{}) {
			break
		}
	}
	return best
}

// Key prefixes of node-local records. A dirty record marks a count that has not been sent to the index yet.
var (
	prefixCount = []byte(keyspace.K2VCount)
	prefixDirty = []byte(keyspace.K2VDirty)
)

// localCount is the node-local record of this replica's count for a partition key.
type localCount struct {
	PK    string       `cbor:"1,keyasint"`
	Count replicaCount `cbor:"2,keyasint"`
}

func prefixedKey(prefix, pk []byte) []byte { return append(append([]byte(nil), prefix...), pk...) }

// loadCount returns the local count of a partition key, which is zero if there is none. If the record is unreadable,
// intact is false, and the caller must recount the items.
func loadCount(records kv.Reader, pk []byte) (local localCount, intact bool) {
	raw := records.Get(prefixedKey(prefixCount, pk))
	if raw == nil {
		return local, true
	}
	local, err := codec.Load[localCount](raw, kindCount)
	return local, err == nil
}

// readCount is loadCount in a transaction of its own.
func (s *Store) readCount(pk []byte) (local localCount, intact bool, err error) {
	err = s.KV.View(func(r kv.Reader) error {
		local, intact = loadCount(r, pk)
		return nil
	})
	return local, intact, err
}

// onItemMerge updates the local count and the journal after an item was merged, and notifies waiting polls.
func (s *Store) onItemMerge(tx *replica.Tx, at replica.Address, old *itemRow, joined itemRow) error {
	var before crdt.DVVS
	if old != nil {
		before = old.State
	}
	if !joined.State.Context().HasWritesNotIn(before.Context()) && statsOfItem(before) == statsOfItem(joined.State) {
		return nil
	}

	tx.AfterCommit(func() { s.notifySubscribers(at) })
	records := tx.Records()
	local, intact := loadCount(records, at.PK)
	if !intact {
		_, err := s.Rows.rebuildCount(tx, at.PK, "")
		return err
	}

	c := &local.Count
	local.PK = cmp.Or(joined.PK, local.PK) // a row that holds only a ballot has no partition key
	c.Progress = c.Progress.removeItem(before).addItem(joined.State)
	c.addItem(at.Sort, before, -1)
	c.addItem(at.Sort, joined.State, 1)
	last := c.At
	err := local.putDirty(records, at.PK, s.nowMillis())
	s.journal.recordChange(at, last, c.At)
	return err
}

// putDirty stores this replica's item count for a partition key under a new version, and marks it as not yet
// sent to the index.
func (local *localCount) putDirty(records kv.Writer, pk []byte, now uint64) error {
	local.Count.At = max(local.Count.At+1, now)
	records.Put(prefixedKey(prefixDirty, pk), binary.BigEndian.AppendUint64(nil, local.Count.At))
	return local.put(records, pk)
}

// onItemRepair updates the local count after an unreadable item was repaired. The item's previous content is
// unknown, so all items of the partition key are recounted.
func (s *Store) onItemRepair(tx *replica.Tx, at replica.Address, repaired *itemRow) error {
	local, err := s.Rows.recountItems(&tx.Reader, at.PK)
	if err != nil {
		return err
	}
	if repaired != nil {
		local.PK = cmp.Or(repaired.PK, local.PK)
	}
	if local.PK == "" && local.Count.At == 0 && local.Count.Progress.isEmpty() { // the item was never counted
		return nil
	}
	tx.AfterCommit(func() { s.notifySubscribers(at) })
	return local.putDirty(tx.Records(), at.PK, s.nowMillis())
}

// recountItems recomputes the count of a partition key. Until it is repaired or removed, an unreadable item counts as
// a live item without values. Its partition key thus stays in the index, and exports fail instead of omitting it.
func (t *Tables) recountItems(r *replica.Reader, pk []byte) (localCount, error) {
	local, intact := loadCount(r.Records(), pk)
	if !intact {
		t.store.journal.reset() // the versions of the partition key start over, and may repeat
	}

	c := &local.Count
	*c = replicaCount{At: c.At, Progress: writeProgress{Newest: c.Progress.Newest}}
	unreadable := len(t.items.SortKeys(r, nil, nil))
	err := t.items.ScanReadable(r, nil, nil, func(sort []byte, v itemRow) bool {
		unreadable--
		local.PK = cmp.Or(local.PK, v.PK)
		c.Progress = c.Progress.addItem(v.State)
		c.addItem(sort, v.State, 1)
		return true
	})

	if local.PK != "" { // otherwise the index would list the empty key
		c.Counts.Entries += int64(unreadable)
	}
	return local, err
}

// rebuildCount replaces the local count of a partition key with a recount, and marks it as dirty. name is the
// client's partition key, or empty if the caller does not know it.
func (t *Tables) rebuildCount(tx *replica.Tx, pk []byte, name string) (localCount, error) {
	local, err := t.recountItems(&tx.Reader, pk)
	if err != nil {
		return local, err
	}
	local.PK = cmp.Or(local.PK, name)
	err = local.putDirty(tx.Records(), pk, t.store.nowMillis())
	return local, err
}

// repairCount runs rebuildCount in a transaction of its own.
func (s *Store) repairCount(ctx context.Context, pk []byte, name string) error {
	return s.Tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		_, err := s.Rows.rebuildCount(rows(pk), pk, name)
		return err
	})
}

// onItemMove updates the local count after an item has moved to other nodes. The count is sent to the index only
// once no items remain, because the new replicas report the moved items.
func (t *Tables) onItemMove(tx *replica.Tx, at replica.Address, old itemRow) error {
	records := tx.Records()
	records.Delete(prefixedKey(prefixDirty, at.PK))
	local, ok, err := t.subtractItem(tx, at, old)
	if err != nil {
		return err
	}
	if !ok || !local.Count.Progress.isEmpty() {
		return nil
	}
	local.Count.Progress = writeProgress{}
	return local.putDirty(records, at.PK, t.store.nowMillis())
}

// onItemCollect updates the local count after an item was garbage collected. If the local item was a tombstone,
// it did not contribute to the statistics, and the index needs no update.
func (t *Tables) onItemCollect(tx *replica.Tx, at replica.Address, old itemRow) error {
	local, ok, err := t.subtractItem(tx, at, old)
	switch {
	case err != nil:
		return err
	case !ok:
		return nil
	case statsOfItem(old.State) != PartitionStats{}:
		return local.putDirty(tx.Records(), at.PK, t.store.nowMillis())
	case tx.Records().Get(prefixedKey(prefixDirty, at.PK)) == nil:
		return t.deleteCountIfEmpty(tx.Records(), at.PK)
	}
	return nil
}

// subtractItem removes an item from the local count of its partition key. ok is false if there is no count
// record.
func (t *Tables) subtractItem(tx *replica.Tx, at replica.Address, old itemRow) (local localCount, ok bool, err error) {
	records := tx.Records()
	if records.Get(prefixedKey(prefixCount, at.PK)) == nil {
		return local, false, nil
	}
	local, intact := loadCount(records, at.PK)
	if !intact {
		local, err = t.rebuildCount(tx, at.PK, old.PK)
		return local, true, err
	}

	c := &local.Count
	if len(old.State.Context()) > 0 || old.Decided != (replica.Ballot{}) {
		c.Progress = c.Progress.removeItem(old.State)
		c.addItem(at.Sort, old.State, -1)
	} else if local, err = t.recountItems(&tx.Reader, at.PK); err != nil { // the item was unreadable
		return local, false, err
	}
	return local, true, local.put(records, at.PK)
}

func (local localCount) put(records kv.Writer, pk []byte) error {
	sealed, err := codec.Seal(kindCount, 1, local)
	if err == nil {
		records.Put(prefixedKey(prefixCount, pk), sealed)
	}
	return err
}

// Settings of the background index updates.
const (
	// indexFlushInterval is how often changed counts are sent to the index.
	indexFlushInterval = time.Second
	// indexPageSize is the number of dirty counts that are read and sent at a time.
	indexPageSize = 1000
	// indexProbeSize replaces indexPageSize for the first page of each bucket after a flush has failed.
	indexProbeSize = 16
	// indexFailuresMax is the number of failed buckets after which a periodic flush leaves the rest to the next one.
	indexFailuresMax = 16
)

// runIndexFlusher periodically sends changed counts to the index, until ctx ends.
func (s *Store) runIndexFlusher(ctx context.Context) error {
	flusher := indexFlusher{s: s, failuresMax: indexFailuresMax}
	for s.Env.Sleep(ctx, rt.UntilTick(s.Env, indexFlushInterval)) == nil {
		if err := flusher.flush(ctx); err != nil {
			s.Env.Debug("failed to update the k2v index; will retry", "err", err)
		}
	}
	return nil
}

// FlushIndex sends all of this node's changed counts to the index. A bucket whose index has no quorum does
// not block the counts of other buckets.
func (s *Store) FlushIndex(ctx context.Context) error {
	flusher := indexFlusher{s: s, failuresMax: math.MaxInt}
	return flusher.flush(ctx)
}

// indexFlusher sends dirty counts to the index, bucket by bucket. While that fails, a flush costs the same however many
// counts are waiting.
type indexFlusher struct {
	s           *Store
	failuresMax int
	next        []byte // the dirty record at which the next flush starts, or nil for the first
	probing     bool   // a flush has failed, and none has covered all counts without a failure since
}

// flush continues until the last dirty count, or until failuresMax buckets have failed. It returns the first error.
func (f *indexFlusher) flush(ctx context.Context) (failed error) {
	pageSize := f.s.countPageSize()
	firstPageSize := pageSize
	if f.probing {
		firstPageSize = min(pageSize, indexProbeSize)
	}
	resumed := f.next != nil
	if !resumed {
		f.next = prefixDirty
	}

	for limit, failures := firstPageSize, 0; f.next != nil && failures < f.failuresMax && ctx.Err() == nil; {
		page, err := f.s.readDirtyPage(f.next, limit)
		if err != nil {
			return err
		}

		// Unreadable counts are rebuilt, and left to the next flush.
		for _, pk := range page.unreadable {
			failed = cmp.Or(failed, f.s.repairCount(ctx, pk, ""))
		}
		if len(page.counts) > 0 {
			err = f.s.sendCounts(ctx, page.counts)
		}

		f.next, limit = page.next, firstPageSize
		if err != nil {
			// The index of a bucket is one partition, so its other pages would fail too.
			failed = cmp.Or(failed, err)
			failures = failures + 1
			f.next = kv.PrefixEnd(page.bucketPrefix)
		} else if bytes.HasPrefix(page.next, page.bucketPrefix) {
			limit = pageSize
		}
	}
	f.probing = failed != nil || resumed
	return cmp.Or(failed, ctx.Err())
}

type dirtyCount struct {
	pk    []byte
	local localCount
}

// dirtyPage holds consecutive dirty counts of one bucket.
type dirtyPage struct {
	bucketPrefix []byte // the common prefix of the bucket's dirty records
	counts       []dirtyCount
	unreadable   [][]byte // the partition keys of counts that cannot be decoded
	next         []byte   // the following dirty record of any bucket, or nil
}

// readDirtyPage reads up to limit dirty counts, starting at the record from.
func (s *Store) readDirtyPage(from []byte, limit int) (page dirtyPage, err error) {
	err = s.KV.View(func(r kv.Reader) error {
		var pks [][]byte
		r.Ascend(from, kv.PrefixEnd(prefixDirty), func(k, _ []byte) bool {
			if len(pks) == limit || !bytes.HasPrefix(k, page.bucketPrefix) {
				page.next = slices.Clone(k)
				return false
			}
			pks = append(pks, slices.Clone(k[len(prefixDirty):]))
			if page.bucketPrefix == nil {
				b := bucketOf(pks[0])
				page.bucketPrefix = prefixedKey(prefixDirty, b[:])
			}
			return true
		})

		for _, pk := range pks {
			local, err := codec.Load[localCount](r.Get(prefixedKey(prefixCount, pk)), kindCount)
			if err != nil {
				page.unreadable = append(page.unreadable, pk)
				continue
			}
			page.counts = append(page.counts, dirtyCount{pk, local})
		}
		return nil
	})
	return page, err
}

func (s *Store) countPageSize() int { return s.Env.BatchLimit("k2v: counts per flush", indexPageSize) }

func bucketOf(pk []byte) bucket.BucketID { return bucket.BucketID(pk[:len(bucket.BucketID{})]) }

// sendCounts writes counts of one bucket to the index, and clears their dirty marks.
func (s *Store) sendCounts(ctx context.Context, dirty []dirtyCount) error {
	b := bucketOf(dirty[0].pk)
	stamped := func(stamp hlc.Stamp) (rows []replica.Row, err error) {
		for _, d := range dirty {
			c := d.local.Count
			c.At = uint64(stamp)
			v := indexRow{crdt.Map[rt.NodeID, replicaCount]{}.JoinKey(s.Env.Self(), c)}
			row, err := s.Rows.index.EncodeRow([]byte(d.local.PK), v)
			if err != nil {
				return nil, err
			}
			rows = append(rows, row)
		}
		return rows, nil
	}

	_, err := s.Tables.WriteOne(ctx, table.Write{
		Subject: "k2v index of bucket " + b.String(),
		PK:      b[:],
		Items:   []table.WriteItem{{Voted: stamped, Unvoted: true}},
	})
	if err != nil {
		return err
	}

	return s.KV.Update(ctx, func(w kv.Writer) error {
		for _, d := range dirty {
			key := prefixedKey(prefixDirty, d.pk)
			if raw := w.Get(key); len(raw) != 8 || binary.BigEndian.Uint64(raw) != d.local.Count.At {
				continue
			}
			w.Delete(key)
			if err := s.Rows.deleteCountIfEmpty(w, d.pk); err != nil {
				return err
			}
		}
		return nil
	})
}

// deleteCountIfEmpty deletes the local count of a partition key if it has no rows, not even unreadable ones. The count
// must already have been sent to the index.
func (t *Tables) deleteCountIfEmpty(w kv.Writer, pk []byte) error {
	key := prefixedKey(prefixCount, pk)
	local, err := codec.Load[localCount](w.Get(key), kindCount)
	if err == nil && local.Count.Progress.isEmpty() && !t.items.HasRowInRange(replica.NewReader(w, pk), nil, nil) {
		w.Delete(key)
	}
	return err
}

// IndexEntry is an entry of the index: a partition key and its statistics.
type IndexEntry struct {
	PK     string
	Counts PartitionStats
}

// IndexPage is a page of the index. If More is set, Next is the partition key at which the following page
// starts, and Partitions may be empty.
type IndexPage struct {
	Partitions []IndexEntry
	More       bool
	Next       string
}

// ReadIndex lists the partition keys that have live items. The counts may lag the items by seconds.
//
// Errors: ErrInvalid, *quorum.Error.
func (s *Store) ReadIndex(ctx context.Context, b bucket.BucketID, r KeyRange) (page IndexPage, err error) {
	left := AnswerMax
	next, err := s.walkIndex(ctx, b, r, true, s.Tables.NewScanBudget(),
		func(sort []byte, row indexRow) (bool, error) {
			view, err := s.Topology.View(layout.PrefixOf(itemPK(b, string(sort))))
			if err != nil {
				return false, err
			}
			c := row.mostCurrentCount(view.Targets()).Counts
			if c.Entries <= 0 {
				return true, nil
			}
			left -= itemOverhead + len(sort)
			if left < 0 || r.limitReached(len(page.Partitions)) {
				page.More, page.Next = true, string(sort)
				return false, nil
			}
			page.Partitions = append(page.Partitions, IndexEntry{string(sort), c})
			return true, nil
		})
	if next != "" {
		page.More, page.Next = true, next
		page.Partitions = slices.DeleteFunc(page.Partitions, func(e IndexEntry) bool { return e.PK == next })
	}
	return page, err
}
