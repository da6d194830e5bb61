package local

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// fetchOrderLen is the length of a result of fetchOrder.
const fetchOrderLen = 19

// fetchOrder returns the position of a block among those of its rank:
//
//	migration step, 1 byte | hour of the upload, 4 | hash of the object's name, 4 | part number, 2 | timestamp, 8
//
// A disk stores blocks in the order of their arrival, so this keeps each object contiguous, even if it was uploaded
// together with others. The hour makes the source read its disk roughly from front to back, and keeps objects of the
// same age together, which are often deleted together.
func fetchOrder(step int, ref refRow) []byte {
	hour := ref.Created.Time().UnixMilli() / time.Hour.Milliseconds()
	object := HashOf(slices.Concat(ref.Bucket[:], ref.Upload, ref.Key))

	order := binary.BigEndian.AppendUint32([]byte{byte(step)}, uint32(hour))
	order = append(order, object[:4]...)
	order = binary.BigEndian.AppendUint16(order, uint16(ref.Part))
	return binary.BigEndian.AppendUint64(order, uint64(ref.Created))
}

func fetchOrderKey(rank Rank, order []byte, h Hash) []byte {
	return slices.Concat(keyOrder, []byte{byte(rank)}, order, h[:])
}

// parseFetchOrderKey returns the block of a key in the order index, and whether the rank index points to that key.
func parseFetchOrderKey(r kv.Reader, key []byte) (h Hash, isCurrent bool) {
	h, rank := Hash(key[len(key)-len(Hash{}):]), Rank(key[len(keyOrder)])
	return h, bytes.Equal(key, fetchOrderKey(rank, r.Get(repairRankKey(rank, h)), h))
}

// putFetchOrder adds a block that has just got a fetchable rank to the order index.
func (ix *Index) putFetchOrder(tx *replica.Tx, h Hash, rank Rank) {
	// Any order is correct, so the zero values do if the references or the layout cannot be read.
	view, _ := ix.Placement.topology.View(layout.PrefixOf(h[:]))
	order := fetchOrder(view.Step, refRow{})
	_ = ix.rows.refs.Scan(&tx.Reader, nil, nil, func(_ []byte, ref refRow) bool {
		if ref.isLive() {
			order = fetchOrder(view.Step, ref)
		}
		return !ref.isLive()
	})
	tx.Records().Put(repairRankKey(rank, h), order)
	tx.Records().Put(fetchOrderKey(rank, order, h), []byte{})
}

// deleteFetchOrder removes a queued block from the order index, if it is there.
func deleteFetchOrder(w kv.Writer, h Hash, rank Rank) {
	if order := w.Get(repairRankKey(rank, h)); len(order) > 0 {
		w.Delete(fetchOrderKey(rank, order, h))
	}
}

// listInFetchOrder returns the first blocks of a rank that are in the order index, up to limit.
func listInFetchOrder(r kv.Reader, rank Rank, limit int) (page []Hash) {
	lo := append(slices.Clone(keyOrder), byte(rank))
	r.AscendKeys(lo, kv.PrefixEnd(lo), func(key []byte) bool {
		if h, isCurrent := parseFetchOrderKey(r, key); isCurrent { // damage must not block the head of the queue
			page = append(page, h)
		}
		return len(page) < limit
	})
	return page
}
