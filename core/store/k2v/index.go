package k2v

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Counts describe the items of a partition key.
type Counts struct {
	Entries   int64 `cbor:"1,keyasint,omitempty"` // live items
	Conflicts int64 `cbor:"2,keyasint,omitempty"` // items with more than one value
	Values    int64 `cbor:"3,keyasint,omitempty"` // live values
	Bytes     int64 `cbor:"4,keyasint,omitempty"` // of live values
}

func countsOf(d crdt.DVVS) (c Counts) {
	values := d.Values()
	for _, v := range values {
		if !v.Deleted {
			c.Entries, c.Values, c.Bytes = 1, c.Values+1, c.Bytes+int64(len(v.Bytes))
		}
	}
	if len(values) > 1 {
		c.Conflicts = 1
	}
	return c
}

func (c Counts) plus(o Counts, sign int64) Counts {
	return Counts{c.Entries + sign*o.Entries, c.Conflicts + sign*o.Conflicts, c.Values + sign*o.Values,
		c.Bytes + sign*o.Bytes}
}

// knowledge measures how much a replica has seen of a partition key. Newest is the newest time in the
// contexts of all items that it ever had. High and Low are the sum of all times in the contexts of its
// present items. If a replica has seen all that another has, and more, its sum is greater. Collected
// tombstones lower the sum; then Newest decides.
type knowledge struct {
	_      struct{} `cbor:",toarray"`
	Newest uint64
	High   uint64
	Low    uint64
}

func (k knowledge) plus(d crdt.DVVS) knowledge {
	var carry uint64
	for _, dot := range d.Context() {
		k.Newest = max(k.Newest, dot.Time)
		k.Low, carry = bits.Add64(k.Low, dot.Time, 0)
		k.High += carry
	}
	return k
}

func (k knowledge) minus(d crdt.DVVS) knowledge {
	var borrow uint64
	for _, dot := range d.Context() {
		k.Low, borrow = bits.Sub64(k.Low, dot.Time, 0)
		k.High -= borrow
	}
	return k
}

func (k knowledge) less(o knowledge) bool {
	return cmp.Or(cmp.Compare(k.Newest, o.Newest), cmp.Compare(k.High, o.High), cmp.Compare(k.Low, o.Low)) < 0
}

// sameItems reports whether the present items are the same.
func (k knowledge) sameItems(o knowledge) bool { return k.High == o.High && k.Low == o.Low }

// empty reports whether there are no items.
func (k knowledge) empty() bool { return k.sameItems(knowledge{}) }

// count is one replica's count of a partition key.
type count struct {
	// At orders the counts of a replica: the timestamp at which this one was sent to the index. In the
	// replica's own record it distinguishes states.
	At     uint64    `cbor:"1,keyasint"`
	Known  knowledge `cbor:"2,keyasint"`
	Counts Counts    `cbor:"3,keyasint"`
	// SortKeyBytes is the total length of the sort keys of the live items, which quotas charge.
	SortKeyBytes int64 `cbor:"4,keyasint,omitempty"`
}

// addItem adds an item to the totals, or subtracts it if sign is -1.
func (c *count) addItem(sort []byte, state crdt.DVVS, sign int64) {
	item := countsOf(state)
	c.Counts = c.Counts.plus(item, sign)
	c.SortKeyBytes += sign * item.Entries * int64(len(sort))
}

// Join returns the later of two counts of one replica. No correct replica makes two of one time; if it
// happens, the greater numbers win, so that replicas agree.
func (c count) Join(o count) count {
	if o.At > c.At || o.At == c.At && c.before(o) {
		return o
	}
	return c
}

func (c count) before(o count) bool {
	if c.Known != o.Known {
		return c.Known.less(o.Known)
	}
	a, b := c.Counts, o.Counts
	switch {
	case a.Entries != b.Entries:
		return a.Entries < b.Entries
	case a.Conflicts != b.Conflicts:
		return a.Conflicts < b.Conflicts
	case a.Values != b.Values:
		return a.Values < b.Values
	case a.Bytes != b.Bytes:
		return a.Bytes < b.Bytes
	}
	return c.SortKeyBytes < o.SortKeyBytes
}

// indexRow is stored under bucket, partition key. It has each replica's count.
type indexRow struct {
	Replicas crdt.Map[rt.NodeID, count] `cbor:"1,keyasint"`
}

// Join implements crdt.Lattice.
func (r indexRow) Join(o indexRow) indexRow { return indexRow{r.Replicas.Join(o.Replicas)} }

// counts returns the counts of the current replica that has seen the most. Former replicas do not count: one
// may have a write that was never acknowledged. They are used only while no current replica has sent a count.
func (r indexRow) counts(replicas []rt.NodeID) Counts { return r.bestCount(replicas).Counts }

// bestCount returns the column that counts uses. Without replicas, all columns compete.
func (r indexRow) bestCount(replicas []rt.NodeID) (best count) {
	for _, present := range []bool{true, false} {
		for id, c := range r.Replicas.All() {
			if slices.Contains(replicas, id) == present && best.Known.less(c.Known) {
				best = c
			}
		}
		if best != (count{}) {
			break
		}
	}
	return best
}

// Local records of this package. A dirty one says that a count was not sent to the index yet.
var (
	prefixCount = []byte("\x01k2v/count/")
	prefixDirty = []byte("\x01k2v/dirty/")
)

// localCount is this replica's own count.
type localCount struct {
	PK    string `cbor:"1,keyasint"`
	Count count  `cbor:"2,keyasint"`
}

func under(prefix, pk []byte) []byte { return append(append([]byte(nil), prefix...), pk...) }

// onMerge updates the count for a merged item, and notifies polls.
func (s *Store) onMerge(tx *replica.Tx, at replica.Address, old *itemRow, joined itemRow) error {
	var before crdt.DVVS
	if old != nil {
		before = old.State
	}
	if !joined.State.Context().Newer(before.Context()) && countsOf(before) == countsOf(joined.State) {
		return nil
	}
	tx.After(func() { s.changed(at) })
	records := tx.Records()
	key := under(prefixCount, at.PK)
	var local localCount
	if raw := records.Get(key); raw != nil {
		var err error
		if local, err = codec.Load[localCount](raw, kindCount); err != nil {
			return err
		}
	}
	c := &local.Count
	local.PK = joined.PK
	c.Known = c.Known.minus(before).plus(joined.State)
	c.addItem(at.Sort, before, -1)
	c.addItem(at.Sort, joined.State, 1)
	last := c.At
	err := local.publish(records, at.PK, s.millis())
	s.journal.add(at, last, c.At)
	return err
}

// publish stores a count and marks it dirty, so that it is sent to the index.
func (local *localCount) publish(records kv.Writer, pk []byte, now uint64) error {
	local.Count.At = max(local.Count.At+1, now)
	records.Put(under(prefixDirty, pk), binary.BigEndian.AppendUint64(nil, local.Count.At))
	return local.put(records, pk)
}

// onRepair updates the count for a repaired item. Its former value is lost, so all items of the partition key
// are counted again.
func (s *Store) onRepair(tx *replica.Tx, at replica.Address, is *itemRow) error {
	local, err := s.rows.recount(tx, at.PK)
	if err != nil {
		return err
	}
	if is != nil {
		local.PK = is.PK
	}
	if local.PK == "" { // no count includes it
		return nil
	}
	tx.After(func() { s.changed(at) })
	return local.publish(tx.Records(), at.PK, s.millis())
}

// recount counts the readable items of a partition key. Unreadable ones are counted when they are repaired.
func (r *Rows) recount(tx *replica.Tx, pk []byte) (local localCount, err error) {
	if raw := tx.Records().Get(under(prefixCount, pk)); raw != nil {
		if local, err = codec.Load[localCount](raw, kindCount); err != nil {
			return local, err
		}
	}
	c := &local.Count
	*c = count{At: c.At, Known: knowledge{Newest: c.Known.Newest}}
	err = r.items.ScanReadable(&tx.Reader, nil, nil, func(sort []byte, v itemRow) bool {
		c.Known = c.Known.plus(v.State)
		c.addItem(sort, v.State, 1)
		return true
	})
	return local, err
}

// onMove updates the count for an item that moved to other nodes. It sends nothing to the index until no
// items are left: the new replicas count them.
func (r *Rows) onMove(tx *replica.Tx, at replica.Address, was itemRow) error {
	records := tx.Records()
	records.Delete(under(prefixDirty, at.PK))
	local, ok, err := r.countDown(tx, at, was)
	if !ok || err != nil || !local.Count.Known.empty() {
		return err
	}
	local.Count.Known = knowledge{}
	return local.publish(records, at.PK, r.store.millis())
}

// onCollect updates the count for an item that was collected. The index is not updated if the item was
// deleted here, since it did not count.
func (r *Rows) onCollect(tx *replica.Tx, at replica.Address, was itemRow) error {
	local, ok, err := r.countDown(tx, at, was)
	switch {
	case !ok || err != nil:
		return err
	case countsOf(was.State) != Counts{}:
		return local.publish(tx.Records(), at.PK, r.store.millis())
	case local.Count.Known.empty() && tx.Records().Get(under(prefixDirty, at.PK)) == nil:
		tx.Records().Delete(under(prefixCount, at.PK))
	}
	return nil
}

// countDown removes an item from the count of its partition key; ok is false if there is no count.
func (r *Rows) countDown(tx *replica.Tx, at replica.Address, was itemRow) (local localCount, ok bool, err error) {
	records, key := tx.Records(), under(prefixCount, at.PK)
	raw := records.Get(key)
	if raw == nil {
		return local, false, nil
	}
	if local, err = codec.Load[localCount](raw, kindCount); err != nil {
		return local, false, err
	}
	c := &local.Count
	if len(was.State.Context()) > 0 || was.Decided != (replica.Ballot{}) {
		c.Known = c.Known.minus(was.State)
		c.addItem(at.Sort, was.State, -1)
	} else if local, err = r.recount(tx, at.PK); err != nil { // the item was unreadable
		return local, false, err
	}
	return local, true, local.put(records, at.PK)
}

func (local localCount) put(records kv.Writer, pk []byte) error {
	sealed, err := codec.Seal(kindCount, 1, local)
	if err == nil {
		records.Put(under(prefixCount, pk), sealed)
	}
	return err
}

// Limits of the index's background work.
const (
	// indexEvery is how often counts are sent to the index.
	indexEvery = time.Second
	// indexPass is how many counts one pass sends.
	indexPass = 1000
)

// runIndex sends changed counts to the index, in passes of one row batch per bucket.
func (s *Store) runIndex(ctx context.Context) error {
	for s.env.Sleep(ctx, indexEvery) == nil {
		if err := s.FlushIndex(ctx); err != nil {
			s.env.Debug("the k2v index is not updated yet", "err", err)
		}
	}
	return nil
}

// FlushIndex sends all changed counts of this node to the index. Counts that cannot be sent, because a
// bucket's index has no quorum, do not delay the others.
func (s *Store) FlushIndex(ctx context.Context) (failed error) {
	for from := prefixDirty; from != nil; {
		next, err := s.indexPass(ctx, from)
		if failed = cmp.Or(failed, err); ctx.Err() != nil {
			return cmp.Or(failed, ctx.Err())
		}
		from = next
	}
	return failed
}

type dirtyCount struct {
	pk    []byte
	local localCount
}

// indexPass sends a page of dirty counts, from a key on. next is the start of the next page, nil if there is
// none. Counts that could not be sent stay dirty.
func (s *Store) indexPass(ctx context.Context, from []byte) (next []byte, err error) {
	var dirty []dirtyCount
	err = s.store.View(func(r kv.Reader) (err error) {
		var pks [][]byte
		r.Ascend(from, under(prefixDirty[:len(prefixDirty)-1], []byte{'/' + 1}),
			func(k, _ []byte) bool {
				pks = append(pks, append([]byte(nil), k[len(prefixDirty):]...))
				return len(pks) < indexPass
			})
		for _, pk := range pks {
			local, err := codec.Load[localCount](r.Get(under(prefixCount, pk)), kindCount)
			if err != nil {
				return err
			}
			dirty = append(dirty, dirtyCount{pk, local})
		}
		return nil
	})
	if err != nil || len(dirty) == 0 {
		return nil, err
	}
	if len(dirty) == indexPass {
		next = append(under(prefixDirty, dirty[indexPass-1].pk), 0)
	}
	var failed []error
	for rest := dirty; len(rest) > 0; {
		n := 1
		for n < len(rest) && bucketOf(rest[n].pk) == bucketOf(rest[0].pk) {
			n++
		}
		failed = append(failed, s.sendCounts(ctx, rest[:n]))
		rest = rest[n:]
	}
	return next, errors.Join(failed...)
}

func bucketOf(pk []byte) bucket.BucketID { return bucket.BucketID(pk[:len(bucket.BucketID{})]) }

// sendCounts writes counts of one bucket to the index, and clears their dirty marks.
func (s *Store) sendCounts(ctx context.Context, dirty []dirtyCount) error {
	b := bucketOf(dirty[0].pk)
	stamped := func(stamp hlc.Stamp) (rows []replica.Row, err error) {
		for _, d := range dirty {
			c := d.local.Count
			c.At = uint64(stamp)
			v := indexRow{crdt.Map[rt.NodeID, count]{}.With(s.env.Self(), c)}
			row, err := s.rows.index.Row([]byte(d.local.PK), v)
			if err != nil {
				return nil, err
			}
			rows = append(rows, row)
		}
		return rows, nil
	}
	_, err := s.tables.WriteOne(ctx, table.Write{Subject: "k2v index of bucket " + b.String(), PK: b[:],
		Items: []table.Item{{Voted: stamped, Unvoted: true}}})
	if err != nil {
		return err
	}
	return s.store.Update(ctx, func(w kv.Writer) error {
		for _, d := range dirty {
			key := under(prefixDirty, d.pk)
			if raw := w.Get(key); len(raw) != 8 || binary.BigEndian.Uint64(raw) != d.local.Count.At {
				continue
			}
			w.Delete(key)
			if err := deleteEmpty(w, d.pk); err != nil {
				return err
			}
		}
		return nil
	})
}

// deleteEmpty deletes the count of a partition key without items, after the index has it.
func deleteEmpty(w kv.Writer, pk []byte) error {
	key := under(prefixCount, pk)
	local, err := codec.Load[localCount](w.Get(key), kindCount)
	if err == nil && local.Count.Known.empty() {
		w.Delete(key)
	}
	return err
}

// Partition is an entry of the index.
type Partition struct {
	PK     string
	Counts Counts
}

// PartitionPage is a page of the index. More says that there are more entries; Next is the first of them.
type PartitionPage struct {
	Partitions []Partition
	More       bool
	Next       string
}

// ReadIndex lists the partition keys that have live items. Counts follow the items within seconds.
//
// Errors: ErrInvalid, *quorum.Error.
func (s *Store) ReadIndex(ctx context.Context, b bucket.BucketID, r Range) (page PartitionPage, err error) {
	left := AnswerMax
	err = walk(ctx, s, s.rows.index, b[:], "k2v index of bucket "+b.String(), r,
		func(sort []byte, row indexRow) (bool, error) {
			view, err := s.topology.View(layout.PrefixOf(itemPK(b, string(sort))))
			if err != nil {
				return false, err
			}
			c := row.counts(view.Targets())
			if c.Entries <= 0 {
				return true, nil
			}
			if left -= itemOverhead + len(sort); left < 0 || r.full(len(page.Partitions)) {
				page.More, page.Next = true, string(sort)
				return false, nil
			}
			page.Partitions = append(page.Partitions, Partition{string(sort), c})
			return true, nil
		})
	return page, err
}
