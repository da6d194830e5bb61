package bolt

import (
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"

	"granary/core/lib/kv/overlay"
)

const (
	// A filter has one word for this many bytes of the bbolt file, which is 17 bits for each record of a block.
	fileBytesPerFilterWord = 800
	filterWordsMin         = 1 << 10
	// A filter is worn once it has this many keys per word, and then passes about one absent key in twelve.
	wornKeysPerWord = 11
)

// keyFilter is a Bloom filter of the keys of the tree. It spares a new key the read of the leaf in which it would be.
// Keys are never removed. It is safe for concurrent use.
//
// Source: Putze, Sanders and Singler, "Cache-, Hash- and Space-Efficient Bloom Filters" (2007), with one word per
// block.
type keyFilter struct {
	seed  maphash.Seed
	words []atomic.Uint64
	keys  atomic.Int64 // additions that have set a bit

	// These are set before the filter is published.
	generation uint64 // of the first snapshot that it covers; older ones may have keys that were deleted since
	keysMax    int64
}

func (f *keyFilter) locate(key []byte) (word *atomic.Uint64, mask uint64) {
	h := maphash.Bytes(f.seed, key)
	mask = 1<<(h&63) | 1<<(h>>6&63) | 1<<(h>>12&63) | 1<<(h>>18&63) | 1<<(h>>24&63)
	return &f.words[(h>>32)*uint64(len(f.words))>>32], mask
}

func (f *keyFilter) add(key []byte) {
	if word, mask := f.locate(key); word.Load()&mask != mask {
		word.Or(mask)
		f.keys.Add(1)
	}
}

// excludes reports whether the key is certainly absent. A nil filter excludes nothing.
func (f *keyFilter) excludes(key []byte) bool {
	if f == nil {
		return false
	}
	word, mask := f.locate(key)
	return word.Load()&mask != mask
}

// keyFilters holds the filter that answers lookups, and those that are being built. See invariant 16.
type keyFilters struct {
	complete atomic.Pointer[keyFilter] // changes only under mu

	mu         sync.Mutex
	building   []*keyFilter
	isDisabled bool
}

// begin returns an empty filter that receives the keys of all later calls of addWrites. It must be followed by end.
func (fs *keyFilters) begin(fileBytes int64) *keyFilter {
	f := &keyFilter{
		seed:  maphash.MakeSeed(),
		words: make([]atomic.Uint64, max(fileBytes/fileBytesPerFilterWord, filterWordsMin)),
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.building = append(fs.building, f)
	return f
}

// publish lets a filter answer, which must have all keys of the snapshot with the given generation.
func (fs *keyFilters) publish(f *keyFilter, generation uint64) {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	// A store of tiny records must not have its filter rebuilt over and over.
	f.generation, f.keysMax = generation, max(wornKeysPerWord*int64(len(f.words)), f.keys.Load()*3/2)
	if !fs.isDisabled {
		fs.complete.Store(f)
	}
}

func (fs *keyFilters) end(f *keyFilter) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.building = slices.DeleteFunc(fs.building, func(other *keyFilter) bool { return other == f })
}

// addWrites must be called before the writes reach the tree.
func (fs *keyFilters) addWrites(writes []overlay.Write) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, f := range append(slices.Clip(fs.building), fs.complete.Load()) {
		for i := 0; f != nil && i < len(writes); i++ {
			if writes[i].Value != nil {
				f.add(writes[i].Key)
			}
		}
	}
}

// filterFor returns the filter for a snapshot that the caller has already acquired, or nil if there is none.
func (fs *keyFilters) filterFor(snap *sharedReadTx) *keyFilter {
	if f := fs.complete.Load(); f != nil && f.generation <= snap.generation {
		return f
	}
	return nil
}

// isBuildDue reports whether the filter is missing or worn, and a new one could replace it.
func (fs *keyFilters) isBuildDue() bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f := fs.complete.Load()
	return !fs.isDisabled && len(fs.building) == 0 && (f == nil || f.keys.Load() > f.keysMax)
}

// NeedsKeyFilter reports whether Verify would speed up the store, because it exceeds the memory and has outgrown its
// filter for absent keys, or has none. On a nearly full disk, that is not worth the growth of the file.
func (s *Store) NeedsKeyFilter() bool {
	return s.outgrown.Load() && s.filters.isBuildDue() && !s.opts.isLowOnSpace()
}

// DisableKeyFilter makes all later views search the tree for absent keys, until the next Open. Call it at any sign of
// damage, since only a search verifies the records around the key.
func (s *Store) DisableKeyFilter() {
	s.filters.mu.Lock()
	defer s.filters.mu.Unlock()
	s.filters.isDisabled = true
	s.filters.complete.Store(nil)
}

// reportDamagedValueFile is the source of TakeDamageReport.
func (s *Store) reportDamagedValueFile() {
	s.damageFound.Store(true)
	s.DisableKeyFilter()
}
