package k2v

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// polledItem is the join of the copies of an item that a poll has received.
type polledItem struct {
	value   itemRow
	row     replica.Row // the encoding of value
	holders []rt.NodeID // replicas that are known to have all of it
	// deferred is set if the item is left to the next poll, because the response would be too large.
	deferred bool
	// isConditional is set if any answer has the value of a conditional write. That replica would return it again.
	isConditional bool
}

// joinCopy joins a copy into an item, and reports whether that has changed the item.
func (s *Store) joinCopy(item *polledItem, value itemRow) (changed bool, err error) {
	joined := item.value.Join(value)
	row, err := s.Rows.items.EncodeRow(item.row.Sort, joined)
	if err != nil || bytes.Equal(row.Value, item.row.Value) {
		return false, err
	}
	item.value = joined
	item.row = row
	item.holders = nil
	return true, nil
}

// addPolledRow adds a row from a replica's answer to the items found so far, and returns the decoded row.
func (s *Store) addPolledRow(found map[string]*polledItem, from rt.NodeID, row replica.Row) (itemRow, error) {
	value, err := s.Rows.items.Decode(row.Value)
	if err != nil {
		return value, err
	}

	item := found[string(row.Sort)]
	if item == nil {
		item = &polledItem{value: value, row: row}
		found[string(row.Sort)] = item
	} else if !bytes.Equal(row.Value, item.row.Value) {
		if _, err := s.joinCopy(item, value); err != nil {
			return value, err
		}
	}

	if bytes.Equal(row.Value, item.row.Value) {
		item.holders = append(item.holders, from)
	}
	item.isConditional = item.isConditional || hasConditionalValue(value.State)
	return value, nil
}

// isHeldBy reports whether the item's holders include a write quorum of the set.
func (p *polledItem) isHeldBy(set layout.QuorumSet) bool {
	return set.HasWriteQuorum(func(n rt.NodeID) bool { return slices.Contains(p.holders, n) })
}

// reconcileItems ensures that each item includes everything that earlier polls have returned, and that later
// polls will find it. Items on which the replicas agree need no request. If too few replicas have answered for a
// write, or have space for it, only the first guarantee is given.
//
// A replica answers a poll only with the items that are new to the marker. Its silence about an item thus does
// not mean that it agrees: it may have a newer state, which the client has received before.
//
// Cost: no round trip if the replicas agree, one if some lag, and two if their states are concurrent.
// Source: DESIGN.md, "Polling".
func (s *Store) reconcileItems(ctx context.Context, pk []byte, view migration.View, changes *polledChanges) error {
	readQuorum := view.ReadSet().ForReads()
	var unread, unwritten []*polledItem
	for _, item := range changes.sortedItems() {
		if !item.isHeldBy(readQuorum) {
			unread = append(unread, item)
		}
		if slices.ContainsFunc(view.Live, func(set layout.QuorumSet) bool { return !item.isHeldBy(set) }) {
			unwritten = append(unwritten, item)
		}
	}
	if len(unread) == 0 && len(unwritten) == 0 {
		return nil
	}

	// Usually the poll has only overtaken a write, and the read adds nothing. The write-back therefore does not
	// wait for it.
	rows := changes.rowsToWriteBack(view, unwritten)
	var extended []*polledItem
	err := rt.Each(ctx, s.Env, "k2v reconcile", 2, 2, func(ctx context.Context, i int) (err error) {
		if i == 0 {
			return s.writeBackRows(ctx, pk, rows)
		}
		extended, err = s.rereadItems(ctx, pk, unread)
		return err
	})
	if err != nil {
		return err
	}
	return s.writeBackRows(ctx, pk, changes.rowsToWriteBack(view, extended))
}

// rowsToWriteBack returns the rows of those items that can and must be written back.
func (c *polledChanges) rowsToWriteBack(view migration.View, items []*polledItem) (rows []replica.Row) {
	if !c.hasWriteQuorum(view.ReadSet()) {
		return nil
	}
	watermark := c.highestWatermark()
	for _, item := range items {
		// Every replica has had the values up to the watermark. One that lacks such an item has purged it, and
		// would refuse the whole batch.
		if _, isNewer := item.value.aboveWatermark(watermark); isNewer {
			rows = append(rows, item.row)
		}
	}
	return rows
}

// writeBackRows stores rows on a write quorum, unless replicas are full. Those stay full until something is deleted,
// and a client may have to poll before it can delete.
func (s *Store) writeBackRows(ctx context.Context, pk []byte, rows []replica.Row) error {
	err := s.replicateItems(ctx, []partitionRows{{PK: pk, Rows: rows}}, polledItemsSubject)
	if errors.Is(err, replica.ErrFull) {
		return nil
	}
	return err
}

// polledItemsSubject describes the reads and writes of a poll in error messages.
const polledItemsSubject = "polled items"

// rereadItems joins items with their copies on a read quorum, and returns those that this has
// changed. These copies can be far larger than the polled ones, so it defers the remaining items once the changed
// rows reach AnswerMax.
func (s *Store) rereadItems(ctx context.Context, pk []byte, items []*polledItem) (extended []*polledItem, err error) {
	sizeMax := s.Env.BatchLimit("k2v: bytes reread per poll", AnswerMax)
	for size := 0; len(items) > 0 && size < sizeMax; {
		ranges := make([]table.RangeRequest, len(items))
		for i, item := range items {
			ranges[i] = table.RangeRequest{
				Subject: polledItemsSubject,
				PK:      pk,
				Start:   item.row.Sort,
				End:     append(slices.Clone(item.row.Sort), 0),
			}
		}
		results, err := table.ReadRanges(ctx, s.Tables, s.Rows.items, ranges)
		if err != nil {
			return nil, err
		}

		var rest []*polledItem
		for i, item := range items {
			if len(results[i].Rows) == 0 {
				if !results[i].Whole { // the responses filled up before this item
					rest = append(rest, item)
				}
				continue
			}
			changed, err := s.joinCopy(item, results[i].Rows[0])
			if err != nil {
				return nil, err
			}
			if changed {
				extended = append(extended, item)
				size += len(item.row.Value)
			}
		}
		items = rest
	}

	for _, item := range items {
		item.deferred = true
	}
	return extended, nil
}
