package k2v

import (
	"errors"
	"slices"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// Limits of one call of Inspect, which bound its duration and the size of its result. Each can be exceeded by one
// item.
const (
	inspectItemsMax = 512
	inspectDotsMax  = 16 << 10
	inspectBytesMax = 16 << 20
)

// InspectRange selects the items of a partition key that Inspect reads.
type InspectRange struct {
	PK    string `cbor:"1,keyasint"`
	Start string `cbor:"2,keyasint,omitempty"` // first sort key, inclusive
	// Single selects only the item with the sort key Start. It is read regardless of the limits.
	Single bool `cbor:"3,keyasint,omitempty"`
}

// InspectPage holds a replica's copies of the first items of an InspectRange, ordered by sort key.
type InspectPage struct {
	Copies []ItemCopy `cbor:"1,keyasint,omitempty"`
	// More is set if the range has further items. Copies is then empty if earlier ranges used up the limits.
	More bool `cbor:"2,keyasint,omitempty"`
}

// ItemCopy describes a replica's copy of an item, without the content of its values.
type ItemCopy struct {
	SK string `cbor:"1,keyasint"`
	// Corrupt is set if the row is unreadable. Seen and Live are then empty.
	Corrupt bool         `cbor:"2,keyasint,omitempty"`
	Seen    crdt.Context `cbor:"3,keyasint,omitempty"` // the writes that the copy holds or has superseded
	Live    []LiveValue  `cbor:"4,keyasint,omitempty"`
	// ReadFailed is set in addition to Corrupt if the cause is a read error, so that the row may be intact.
	ReadFailed bool `cbor:"5,keyasint,omitempty"`
}

// LiveValue identifies a value other than a deletion.
type LiveValue struct {
	Dot   crdt.Dot `cbor:"1,keyasint"`
	Bytes int64    `cbor:"2,keyasint"`
}

// Covers reports whether the copy holds v or a write that superseded it.
func (c ItemCopy) Covers(v LiveValue) bool { return c.Seen.TimeOf(v.Dot.Node) >= v.Dot.Time }

// JoinLiveValues returns the live values that remain when the copies of an item are merged, as a read would merge
// them. It returns none for a deleted item.
func JoinLiveValues(copies []ItemCopy) (values []LiveValue) {
	for _, c := range copies {
		for _, v := range c.Live {
			supersedes := func(o ItemCopy) bool { return o.Covers(v) && !slices.Contains(o.Live, v) }
			if !slices.Contains(values, v) && !slices.ContainsFunc(copies, supersedes) {
				values = append(values, v)
			}
		}
	}
	return values
}

// HashPrefixOf returns the hash prefix that selects the replicas of a partition key.
func HashPrefixOf(b bucket.BucketID, pk string) layout.Prefix { return layout.PrefixOf(itemPK(b, pk)) }

// Inspect reads this node's copies of items, including deleted ones, and verifies their checksums. It returns one
// page per range. The first page has at least one item unless its range is empty. Corrupt rows are queued for
// repair.
//
// Errors: errors of the metadata store.
func (s *Store) Inspect(b bucket.BucketID, ranges []InspectRange) ([]InspectPage, error) {
	pages := make([]InspectPage, len(ranges))
	itemsMax := s.Env.BatchLimit("verify: items per response", inspectItemsMax)
	items := 0
	dots := 0
	bytes := int64(0)
	for i, q := range ranges {
		pk, sorts := itemPK(b, q.PK), []string{q.Start}
		if !q.Single {
			var err error
			if sorts, err = s.listLocalSortKeys(pk, q.Start, max(0, itemsMax-items)+1); err != nil {
				return nil, err
			}
		}

		for _, sk := range sorts {
			if !q.Single && (items >= itemsMax || dots >= inspectDotsMax || bytes >= inspectBytesMax) {
				pages[i].More = true
				break
			}

			c, ok, err := s.inspectItem(pk, sk)
			if err != nil {
				return nil, err
			}
			if ok {
				pages[i].Copies = append(pages[i].Copies, c)
			} else if !q.Single { // purged since it was listed; the entry keeps the page's position
				pages[i].Copies = append(pages[i].Copies, ItemCopy{SK: sk})
			}

			items, dots = items+1, dots+len(c.Seen)+len(c.Live)
			for _, v := range c.Live {
				bytes += v.Bytes
			}
		}
	}
	return pages, nil
}

// listLocalSortKeys returns up to limit sort keys of this node's items, from start on. It decodes no rows, so a
// corrupt one does not hide the rows after it.
func (s *Store) listLocalSortKeys(pk []byte, start string, limit int) (sorts []string, err error) {
	err = s.Tables.Store.ViewLocal(pk, func(r *replica.Reader) error {
		lo, hi := r.KeyBounds(replica.K2VItem, []byte(start), nil)
		header := len(r.KeyOf(replica.K2VItem, nil))
		r.Records().Ascend(lo, hi, func(key, _ []byte) bool {
			sorts = append(sorts, string(key[header:]))
			return len(sorts) < limit
		})
		return nil
	})
	return sorts, err
}

// inspectItem reads one item in a transaction of its own, because the table queues a corrupt row for repair when
// a transaction fails on it. ok is false if this node has no such row.
func (s *Store) inspectItem(pk []byte, sk string) (c ItemCopy, ok bool, err error) {
	c.SK = sk
	err = s.Tables.Store.ViewLocal(pk, func(r *replica.Reader) (err error) {
		var row itemRow
		row, ok, err = s.Rows.items.Get(r, []byte(sk))
		c.Seen = row.State.Context()
		for node, v := range row.State.AllValues {
			if !v.Deleted {
				c.Live = append(c.Live, LiveValue{crdt.Dot{Node: node, Time: v.Time}, int64(len(v.Bytes))})
			}
		}
		return err
	})
	if errors.Is(err, replica.ErrUnreadable) {
		return ItemCopy{SK: sk, Corrupt: true, ReadFailed: errors.Is(err, codec.ErrReadFailed)}, true, nil
	}
	return c, ok, err
}
