package pack

import (
	"cmp"
	"hash/maphash"
	"slices"

	"granary/core/store/block"
)

// state is the stage of a record's life. All records but the live ones are invisible.
type state uint8

const (
	live   state = iota
	torn         // incomplete, and waiting to be erased
	dead         // removed or replaced, and waiting to be erased
	erased       // punched, but the hole may not be durable yet
)

// key is a short fingerprint of a hash: its first byte, and 38 bits that clients cannot predict. Different blocks can
// have the same key, so only a record's header identifies its block.
type key uint64

const (
	keyRandomBits   = 38
	bucketsPerShard = 1 << (keyRandomBits - 32)
	shards          = 256
)

// record describes a record of a pack.
type record struct {
	key   key
	slot  uint32 // index in catalog.packs, so that a newer pack has a higher slot
	page  uint32 // of the header
	pages uint32
	state state
}

func (r record) end() uint32 { return r.page + r.pages }

// position orders records by their age, which is also their order on the disk.
func (r record) position() int64 { return int64(r.slot)*pagesMax + int64(r.page) }

func comparePositions(a, b record) int { return cmp.Compare(a.position(), b.position()) }

// packedRecord is a record in 12 bytes: the lower half of its key, and then 24 bits for the slot, 20 for the page, 18
// for the length and 2 for the state.
type packedRecord struct{ tag, high, low uint32 }

func (r record) compress() packedRecord {
	bits := uint64(r.position())<<20 | uint64(r.pages)<<2 | uint64(r.state)
	return packedRecord{uint32(r.key), uint32(bits >> 32), uint32(bits)}
}

func (p packedRecord) position() int64 { return int64(p.high)<<12 | int64(p.low>>20) }

func (p packedRecord) expand(bucket int) record {
	return record{
		key:   key(bucket)<<32 | key(p.tag),
		slot:  p.high >> 8,
		page:  uint32(p.position() % pagesMax),
		pages: p.low >> 2 & (1<<18 - 1),
		state: state(p.low & 3),
	}
}

func comparePacked(a, b packedRecord) int {
	if a.tag != b.tag {
		return cmp.Compare(a.tag, b.tag)
	}
	return cmp.Compare(a.position(), b.position())
}

// table is a set of records that takes about 14 bytes for each. It is not safe for concurrent use.
type table struct {
	seed    maphash.Seed
	keyMask uint64 // selects the random bits of a key
	// buckets is indexed by the upper half of a key. Each is sorted by key and position.
	buckets [shards * bucketsPerShard][]packedRecord
	len     int
}

// keyOf needs no lock.
func (t *table) keyOf(h block.Hash) key {
	return key(uint64(h[0])<<keyRandomBits | maphash.Comparable(t.seed, h)&t.keyMask)
}

// lookUp returns the records with a key, oldest first.
func (t *table) lookUp(k key) (found []record) {
	bucket := t.buckets[k>>32]
	i, _ := slices.BinarySearchFunc(bucket, packedRecord{tag: uint32(k)}, comparePacked)
	for ; i < len(bucket) && bucket[i].tag == uint32(k); i++ {
		found = append(found, bucket[i].expand(int(k>>32)))
	}
	return found
}

// get returns the present version of r, which may have another state.
func (t *table) get(r record) (record, bool) {
	bucket := t.buckets[r.key>>32]
	i, ok := slices.BinarySearchFunc(bucket, r.compress(), comparePacked)
	if !ok {
		return record{}, false
	}
	return bucket[i].expand(int(r.key >> 32)), true
}

// insert adds a record that is not in the table.
func (t *table) insert(r record) {
	bucket := t.buckets[r.key>>32]
	if n := len(bucket); n == cap(bucket) { // append would double the capacity
		bucket = append(make([]packedRecord, 0, n+n/8+4), bucket...)
	}
	i, _ := slices.BinarySearchFunc(bucket, r.compress(), comparePacked)
	t.buckets[r.key>>32] = slices.Insert(bucket, i, r.compress())
	t.len++
}

// appendIfLast adds a record if it follows all others of its bucket, which needs no search, and reports whether it did.
func (t *table) appendIfLast(r record) bool {
	bucket := t.buckets[r.key>>32]
	if n := len(bucket); n > 0 && comparePacked(bucket[n-1], r.compress()) >= 0 {
		return false
	}
	t.buckets[r.key>>32] = append(bucket, r.compress())
	t.len++
	return true
}

// delete removes a record, and returns the version that the table had.
func (t *table) delete(r record) (record, bool) {
	bucket := t.buckets[r.key>>32]
	i, ok := slices.BinarySearchFunc(bucket, r.compress(), comparePacked)
	if !ok {
		return record{}, false
	}
	r = bucket[i].expand(int(r.key >> 32))
	t.buckets[r.key>>32] = slices.Delete(bucket, i, i+1)
	t.len--
	return r, true
}

// appendShard appends the records of a shard for which match returns true, in the order of their keys and positions.
func (t *table) appendShard(found []record, shard int, match func(record) bool) []record {
	for i := shard * bucketsPerShard; i < (shard+1)*bucketsPerShard; i++ {
		for _, p := range t.buckets[i] {
			if r := p.expand(i); match(r) {
				found = append(found, r)
			}
		}
	}
	return found
}
