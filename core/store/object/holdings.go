package object

import (
	"errors"
	"fmt"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// Holdings is what a node keeps of objects, for whoever looks for leaks from outside.
type Holdings struct {
	// Needs are the blocks of the objects and of the open uploads that this node knows, by owner.
	Needs map[block.Owner][]block.Hash
	// Loose names rows that belong to nothing of it.
	Loose []string
	// Usage is how full each bucket is, by its rows.
	Usage map[bucket.BucketID]Usage
}

// holdingsPage is how many rows one transaction of Holdings reads.
const holdingsPage = 1024

// Holdings lists what this node keeps.
//
// Errors: those of the store. Cost: all rows of objects, and memory for them: it is meant for tests.
func (s *Store) Holdings() (Holdings, error) {
	h := &holdings{s: s, Holdings: Holdings{Needs: map[block.Owner][]block.Hash{},
		Usage: map[bucket.BucketID]Usage{}}, lists: map[string][]byte{}}
	err := each(s, s.rows.contents, func(at replica.Address, c contentRow) {
		h.lists[string(at.Sort)] = append([]byte(nil), c.Hashes...)
	})
	for _, f := range []func() error{h.uploads, h.objects, h.garbage} {
		if err == nil {
			err = f()
		}
	}
	for sort := range h.lists { //det:ok sorted by whoever reports it
		if owner, _ := ownerOf([]byte(sort)); h.Needs[owner] == nil {
			h.loose("content of owner %x of key %s", owner, quote(keyOf([]byte(sort))))
		}
	}
	return h.Holdings, err
}

type holdings struct {
	Holdings
	s     *Store
	lists map[string][]byte
}

func (h *holdings) loose(format string, args ...any) {
	h.Loose = append(h.Loose, fmt.Sprintf(format, args...))
}

// use adds to the usage of the bucket of a row.
func (h *holdings) use(at replica.Address, u Usage) {
	b := bucketOf(at.PK)
	h.Usage[b] = h.Usage[b].Add(u)
}

// chargeOf returns what quotas charge for a decoded row.
func chargeOf[T any](t *replica.Table[T], at replica.Address, v T) int64 {
	row, err := t.Row(at.Sort, v)
	if err != nil {
		rt.Break("a stored row cannot be encoded again: %v", err)
	}
	return replica.RowCharge(len(at.Sort), len(row.Value))
}

// each calls f for all rows of a table at this node.
func each[T any](s *Store, t *replica.Table[T], f func(replica.Address, T)) error {
	for from, more := []byte(nil), true; more; more = from != nil {
		var err error
		if from, err = t.Walk(s.tables.Store, from, holdingsPage, f); err != nil {
			return err
		}
	}
	return nil
}

// need notes the blocks that an owner's lists name.
func (h *holdings) need(key Key, owner block.Owner, blocks int) {
	hashes := []block.Hash{}
	for i := 0; i < blocks; i += segmentBlocks {
		raw := h.lists[string(contentSort([]byte(key), owner, i/segmentBlocks))]
		for ; len(raw) >= hashLen; raw = raw[hashLen:] {
			hashes = append(hashes, block.Hash(raw))
		}
	}
	if len(hashes) < blocks {
		h.loose("owner %x of key %s, of whose %d blocks %d are listed here", owner, quote(key), blocks,
			len(hashes))
	}
	h.Needs[owner] = hashes
}

func (h *holdings) uploads() error {
	open := map[string]bool{}
	err := each(h.s, h.s.rows.uploads, func(at replica.Address, u uploadRow) {
		if u.open() {
			h.use(at, Usage{Uploads: 1, Metadata: chargeOf(h.s.rows.uploads, at, u)})
			open[string(at.PK)+string(at.Sort)] = true
		}
	})
	if err != nil {
		return err
	}
	return each(h.s, h.s.rows.uploads, func(at replica.Address, u uploadRow) {
		if u.Part == nil || len(at.Sort) < partTail {
			return
		}
		n, owner := attemptOf(at.Sort)
		if !open[string(at.PK)+string(uploadOf(at.Sort))] {
			h.loose("attempt %x at part %d of an upload that is not open", owner, n)
			return
		}
		h.use(at, Usage{UploadBytes: u.Part.Size, Metadata: PartCharge(keyOf(at.Sort))})
		h.need(keyOf(at.Sort), owner, blocksOf(u.Part.Size, u.Part.BlockSize))
	})
}

func (h *holdings) objects() error {
	return errors.Join(
		each(h.s, h.s.rows.objects, func(at replica.Address, o objectRow) {
			if v := o.Winner; v.exists() {
				h.use(at, Usage{Objects: 1})
				if v.Kept == bucket.Unversioned {
					h.use(at, Usage{Bytes: v.Size})
				}
			}
			if o.Winner.kept() {
				h.use(at, Usage{Metadata: chargeOf(h.s.rows.objects, at, o)})
			}
			h.version(Key(at.Sort), o.Winner)
		}),
		each(h.s, h.s.rows.versions, func(at replica.Address, o objectRow) {
			h.version(keyOf(at.Sort), o.Winner)
			if o.Winner.exists() {
				h.use(at, Usage{Bytes: o.Winner.Size})
			}
			if o.Winner.Pending {
				h.loose("pending change of version %v of key %s", o.Winner.ID, quote(keyOf(at.Sort)))
			}
			if o.Winner.kept() {
				h.use(at, Usage{Versions: 1, Metadata: chargeOf(h.s.rows.versions, at, o)})
			} else {
				h.loose("tombstone of version %v of key %s", o.Winner.ID, quote(keyOf(at.Sort)))
			}
		}))
}

func (h *holdings) version(k Key, v version) {
	if !v.exists() {
		return
	}
	for _, p := range v.parts() {
		h.need(k, p.Owner, blocksOf(p.Size, v.blockSize(p)))
	}
}

func (h *holdings) garbage() error {
	return each(h.s, h.s.rows.garbage, func(at replica.Address, g garbageRow) {
		k, id, _ := splitGarbage(at.Sort)
		h.loose("garbage %x of key %s", id, quote(k))
	})
}
