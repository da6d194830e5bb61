package k2v

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/zeebo/blake3"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// CheckRecord validates a node-local record of this package in an offline store. known is false for records
// of other packages.
func CheckRecord(key, value []byte) (known bool, err error) {
	if bytes.Equal(key, keyClock) {
		return true, checkLen(value, 8)
	}
	if pk, ok := bytes.CutPrefix(key, prefixDirty); ok {
		return true, errors.Join(checkLen(pk, itemPKLen), checkLen(value, 8))
	}
	if pk, ok := bytes.CutPrefix(key, prefixCount); ok {
		_, err := codec.Load[localCount](value, kindCount)
		return true, errors.Join(checkLen(pk, itemPKLen), err)
	}
	return false, nil
}

func checkLen(b []byte, n int) error {
	if len(b) != n {
		return fmt.Errorf("%d bytes, want %d", len(b), n)
	}
	return nil
}

// Check recounts the items of an offline store, and calls fault for each stored count that differs.
func (t *Tables) Check(kvr kv.Reader, fault func(format string, args ...any)) {
	var pk []byte
	var sum replicaCount
	counted := 0
	end := func() {
		if pk == nil {
			return
		}
		raw := kvr.Get(prefixedKey(prefixCount, pk))
		if raw == nil && sum.Progress.isEmpty() {
			return // rows without values have no count record
		}

		local, err := codec.Load[localCount](raw, kindCount)
		switch {
		case raw == nil:
			fault("k2v partition key %x: its items were not counted", pk)
			return
		case err == nil && (!local.Count.Progress.sameItems(sum.Progress) || local.Count.Counts != sum.Counts):
			fault("k2v partition key %x: counted %+v, there are %+v", pk, local.Count.Counts, sum.Counts)
		case err == nil && local.Count.SortKeyBytes != sum.SortKeyBytes:
			fault("k2v partition key %x: counted %d bytes of sort keys, there are %d", pk,
				local.Count.SortKeyBytes, sum.SortKeyBytes)
		}
		counted++ // an unreadable record is reported by CheckRecord
	}

	// The rows of a partition key are adjacent, so its count is complete when the next key begins.
	t.items.Each(kvr, func(at replica.Address, v itemRow) bool {
		if !bytes.Equal(pk, at.PK) {
			end()
			pk, sum = bytes.Clone(at.PK), replicaCount{}
		}
		sum.Progress = sum.Progress.addItem(v.State)
		sum.addItem(at.Sort, v.State, 1)
		return true
	})
	end()

	// The scan above cannot find a count whose items are all gone.
	records := 0
	kvr.Ascend(prefixCount, kv.PrefixEnd(prefixCount), func(_, raw []byte) bool {
		local, err := codec.Load[localCount](raw, kindCount)
		if err != nil || !local.Count.Progress.isEmpty() { // an empty count remains if corrupt items had no other copy
			records++
		}
		return true
	})
	if records > counted {
		fault("k2v: %d counts of partition keys without items", records-counted)
	}
}

// verifyItem checks the invariants of a stored item.
func verifyItem(_ *replica.Reader, at replica.Address, r itemRow) error {
	if sum := blake3.Sum256([]byte(r.PK)); !bytes.HasSuffix(at.PK, sum[:]) && !(r.PK == "" && r.isEmpty()) {
		return fmt.Errorf("partition key %.80q does not match the hash under which the item is stored", r.PK)
	}
	last := crdt.Dot{}
	for i, d := range r.State.Context() {
		if i > 0 && d.Node <= last.Node {
			return fmt.Errorf("causal context out of order: node %x follows node %x", d.Node, last.Node)
		}
		last = d
	}
	for node, v := range r.State.AllValues {
		if v.Time > r.State.Context().TimeOf(node) {
			return fmt.Errorf("value of node %x has time %d, beyond the node's last write at %d", node, v.Time,
				r.State.Context().TimeOf(node))
		}
	}
	return nil
}
