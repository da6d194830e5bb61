package client

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"granary/core/store/k2v"
)

// Entry is the content of an item without its causality token, which has a meaning only in the bucket that
// issued it. It is the unit in which items are copied between buckets.
type Entry struct {
	PK     string  `json:"pk"`
	SK     string  `json:"sk"`
	Values []Value `json:"values"` // the concurrent values; empty for a deleted item
	// Time is the item's last write in Unix milliseconds, or 0 if it is unknown. Only Client.Replicates uses it.
	Time uint64 `json:"-"`
	// IsOriginal means that the values lack the mark of a copy. Client.Replicates then writes them even over
	// equal values that lack it too, as the copies of earlier releases do, but only over newer ones. An older
	// value may be the original of the entry's.
	IsOriginal bool `json:"-"`
}

// LiveValues returns the item's distinct values other than tombstones, sorted.
func (i Item) LiveValues() []Value {
	live := slices.DeleteFunc(slices.Clone(i.Values), func(v Value) bool { return v == nil })
	slices.SortFunc(live, func(a, b Value) int { return bytes.Compare(a, b) })
	return slices.CompactFunc(live, equalValues)
}

func equalValues(a, b Value) bool { return bytes.Equal(a, b) }

// Limits of the requests of Replace, well below those of a batch.
const (
	replaceItemsMax = 500
	replaceBytesMax = 4 << 20
)

// Replace gives each item exactly the values of its entry, and leaves items alone that already have them. No
// item may occur twice. Deletions are sent after all other writes, so that data which moves from one item to
// another is never absent from both. An item that the server has lost is overwritten.
//
// Replace is idempotent but not atomic. A value that is written concurrently is kept next to the entry's.
// With Client.Replicates, it keeps each item that another client has given a value after Entry.Time, and
// returns a k2v.KeptError once it has written the others. The kept value counts as having overwritten the
// entry's, so it holds back no deletion, even of the item from which the entry's data has moved.
// Cost: a read and at most two writes for every 500 entries.
func (c *Client) Replace(ctx context.Context, entries []Entry) error {
	return c.replace(ctx, entries, nil)
}

// replace is Replace, unless onConflict is set. An item that has other values is then passed to it, and left alone.
func (c *Client) replace(ctx context.Context, entries []Entry, onConflict func(Entry)) error {
	var deletions []BatchWrite
	var kept k2v.KeptError
	for part := range slices.Chunk(entries, replaceItemsMax) {
		current, err := c.readEntries(ctx, part)
		if err != nil {
			return err
		}

		var writes []BatchWrite
		for i, e := range part {
			want := Item{Values: e.Values}.LiveValues()
			isEqual := !current[i].lost && slices.EqualFunc(want, current[i].LiveValues(), equalValues)
			isNewer := current[i].OriginalTime > e.Time
			lacksMark := e.IsOriginal && isNewer
			if isEqual && !lacksMark {
				continue
			}
			if onConflict != nil && len(current[i].LiveValues()) > 0 {
				onConflict(e)
				continue
			}
			if !isEqual && isNewer {
				kept = append(kept, e.SK)
				continue
			}
			w := BatchWrite{PK: e.PK, SK: e.SK}
			if current[i].Token != "" {
				w.Token = &current[i].Token
			}
			if len(want) == 0 {
				deletions = append(deletions, w)
			}
			for _, w.Value = range want { // the token covers none of these, so they become concurrent values
				writes = append(writes, w)
			}
		}

		if err := c.insertInBatches(ctx, writes); err != nil {
			return err
		}
	}
	if err := c.insertInBatches(ctx, deletions); err != nil || kept == nil {
		return err
	}
	return kept
}

// currentItem is the state that Replace has found for an entry. Item is zero if there is none, or if it is lost.
type currentItem struct {
	Item
	lost bool // no replica can read the item, and any write replaces it
}

// readEntries returns the current item of each entry. It splits a batch whose response would be too large, or that
// has a lost item.
func (c *Client) readEntries(ctx context.Context, entries []Entry) ([]currentItem, error) {
	searches := make([]Search, len(entries))
	for i, e := range entries {
		searches[i] = Search{PK: e.PK, Start: e.SK, SingleItem: true, Tombstones: true}
	}
	found, err := c.ReadBatch(ctx, searches)
	refusal, refused := errors.AsType[*Error](err)
	lost := refused && refusal.Code == "DataLost"
	if lost && len(entries) == 1 {
		return []currentItem{{lost: true}}, nil
	}
	if lost || (refused && refusal.Code == "InvalidRequest" && len(entries) > 1) {
		first, err := c.readEntries(ctx, entries[:len(entries)/2])
		if err != nil {
			return nil, err
		}
		second, err := c.readEntries(ctx, entries[len(entries)/2:])
		return append(first, second...), err
	}

	if err != nil {
		return nil, err
	}

	items := make([]currentItem, len(entries))
	for i, f := range found {
		if len(f.Items) > 0 {
			items[i].Item = f.Items[0]
		}
	}
	return items, nil
}

func (c *Client) insertInBatches(ctx context.Context, writes []BatchWrite) error {
	for len(writes) > 0 {
		n := 0
		for size := 0; n < min(len(writes), replaceItemsMax) && size < replaceBytesMax; n++ {
			size += len(writes[n].Value)
		}
		if err := c.InsertBatch(ctx, writes[:n]); err != nil {
			return err
		}
		writes = writes[n:]
	}
	return nil
}

// ReadPage returns the next items of a partition key that have a value, from the sort key start on. next is
// the start of the following page, or empty after the last one.
func (c *Client) ReadPage(ctx context.Context, pk, start string) (items []Item, next string, err error) {
	found, err := c.ReadBatch(ctx, []Search{{PK: pk, Start: start, Limit: 1000}})
	if err != nil {
		return nil, "", err
	}
	if found[0].More {
		next = found[0].NextStart
	}
	return found[0].Items, next, nil
}

// ListPartitionKeys returns all partition keys in the index, in order. The index lags the items, so a
// partition key whose first item is a few seconds old may be missing.
func (c *Client) ListPartitionKeys(ctx context.Context) (keys []string, err error) {
	for page := (IndexPage{More: true}); page.More; {
		if page, err = c.ReadIndex(ctx, Search{Start: page.NextStart}); err != nil {
			return nil, err
		}
		for _, p := range page.Partitions {
			keys = append(keys, p.PK)
		}
	}
	return keys, nil
}
