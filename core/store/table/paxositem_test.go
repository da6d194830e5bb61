package table

import (
	"context"
	"errors"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
)

// item is a minimal model of a K2V item: an unvoted row, whose plain writes do not change the head.
type item struct {
	Written hlc.Stamp      `cbor:"1,keyasint,omitempty"` // timestamp of the newest value
	Floor   hlc.Stamp      `cbor:"2,keyasint,omitempty"` // values up to this timestamp are superseded
	Last    replica.Head   `cbor:"3,keyasint,omitzero"`
	Decided replica.Ballot `cbor:"4,keyasint,omitzero"`
}

func (i item) Join(o item) item {
	if i.Last.Compare(o.Last) < 0 {
		i.Last = o.Last
	}
	return item{
		Written: max(i.Written, o.Written),
		Floor:   max(i.Floor, o.Floor),
		Last:    i.Last,
		Decided: i.Decided.Max(o.Decided),
	}
}

func (i item) isDeleted() bool   { return i.Written <= i.Floor }
func (i item) newest() hlc.Stamp { return max(i.Written, i.Decided.Stamp) }

var kindItem = codec.Register(0xf6, 1, "item")

func itemDef() replica.TableDef[item] {
	return replica.TableDef[item]{
		ID:    205,
		Name:  "item",
		Kind:  kindItem,
		PKLen: 1,
		Join:  item.Join,
		VoteHooks: replica.VoteHooks[item]{
			Last:    func(i item) replica.Head { return i.Last },
			Decided: func(i item) replica.Ballot { return i.Decided },
			Decide:  func(i item, b replica.Ballot) item { i.Decided = b; return i },
		},
		GCHooks: replica.GCHooks[item]{
			Newest:    item.newest,
			Oldest:    item.newest,
			Tombstone: item.isDeleted,
			Above: func(i item, mark hlc.Stamp) (item, bool) {
				i.Floor = max(i.Floor, mark)
				return i, i.newest() > mark
			},
		},
	}
}

var itemRow = replica.RowQuery{
	Table: 205,
	PK:    markPK,
	Sort:  []byte("k"),
	Query: replica.Query{Name: "item", Args: []byte("k")},
}

// The coordinator of an item's creation has missed an acknowledged plain write of that item.
func playItemWithMissedValue(c *paxosCluster) error {
	value := item{Written: c.stamp()}
	for _, n := range []*testNode{c.a, c.c} {
		c.transact(n, func(tx *replica.Tx) error { return mergeUnchecked(tx, n.items, "k", value) })
	}

	write := c.start(c.b, ConditionalWrite{
		Subject: "item",
		Row:     itemRow,
		ID:      [16]byte{1},
		Check: func(f *FetchResult) error {
			now, _, err := DecodeRow(f, c.b.items, itemRow.Sort)
			if !now.isDeleted() {
				return errHeld
			}
			return err
		},
		Build: func(h replica.Head) ([]replica.Row, error) {
			row, err := c.b.items.EncodeRow(itemRow.Sort, item{Written: h.Stamp, Last: h})
			return []replica.Row{row}, err
		},
	})
	return brokenIf(!errors.Is(write.err, errHeld), "the creation of an existing item returned %v", write.err)
}

// closeBallotOfPurgedItem recovers an item that has no row, and returns the row that then holds the ballot.
func (c *paxosCluster) closeBallotOfPurgedItem() (row item, mark hlc.Stamp) {
	mark = c.stamp().Add(-time.Hour)
	c.raisePurgeMark(mark, c.nodes...)
	c.do(c.a, func(ctx context.Context) {
		c.require(c.a.tables.coordinator.Resolve(ctx, []replica.RowQuery{itemRow}, func() {}))
	})
	c.Run(time.Second)

	c.transact(c.b, func(tx *replica.Tx) (err error) {
		row, _, err = c.b.items.Get(&tx.Reader, itemRow.Sort)
		return err
	})
	c.require(brokenIf(row.Decided == replica.Ballot{}, "the row holds no ballot"))
	return row, mark
}

// An old image brings a purged value to a row that was created only to hold a ballot.
func playPurgedValueMeetsBallot(c *paxosCluster) error {
	row, mark := c.closeBallotOfPurgedItem()
	return brokenIf(!row.Join(item{Written: mark}).isDeleted(), "the purged value has returned")
}
