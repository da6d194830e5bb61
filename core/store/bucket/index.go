package bucket

import (
	"bytes"
	"errors"
	"slices"
	"strings"

	"github.com/zeebo/blake3"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/identity"
	"granary/core/store/table/replica"
)

// Each node keeps a secondary index of its bucket rows, so that finding some buckets does not read all of them. The
// index changes in the transaction that changes the row, and is not replicated. It omits deleted buckets, whose
// rows are never collected. An entry consists of its key alone, whose corruption package keysum detects.
//
//	keyIndex | set | bucket name   ->  empty
//	keyCount | set                 ->  number of buckets, for counted sets that are not empty
//
// A set is one byte for its kind, followed by 16 bytes: a bucket ID, or the hash of its argument.
const (
	keyIndex = keyspace.BucketIndex
	keyCount = keyspace.BucketCount
	setSize  = 1 + len(BucketID{})
)

var kindCount = codec.Register(0x5b, 1, "bucket count")

// The kinds of sets. They are stored, and must not change.
const (
	setAll byte = iota
	setID
	setOwner
	setPrincipal
	setWebhook
	setDestinations
	setObjectLock
	setAliasOf // has the names of the aliases of a bucket ID, and not those of buckets
)

// Set identifies a set of buckets that Search finds without reading any others. The zero Set has all buckets.
type Set struct {
	kind     byte
	argument [setSize - 1]byte
}

func newSet(kind byte, argument string) Set {
	hash := blake3.Sum256([]byte(argument))
	return Set{kind, [setSize - 1]byte(hash[:])}
}

// WithID returns the set that has the bucket with an ID, if it exists.
func WithID(id BucketID) Set { return Set{setID, id} }

// OwnedBy returns the set of buckets that an access key or user owns.
func OwnedBy(id identity.KeyID) Set { return newSet(setOwner, string(id)) }

// WithWebhook returns the set of buckets whose notification rules name a shared webhook.
func WithWebhook(name string) Set { return newSet(setWebhook, name) }

// WithDestinations returns the set of buckets that have notification rules or a replication destination.
func WithDestinations() Set { return Set{kind: setDestinations} }

// WithObjectLock returns the set of buckets that have object lock enabled.
func WithObjectLock() Set { return Set{kind: setObjectLock} }

// withPrincipal returns the set of buckets that name an ID in a grant or an Allow statement. A user shares its set
// with the access key of the same name, because policies do not distinguish them.
func withPrincipal(id string) Set {
	return newSet(setPrincipal, strings.TrimPrefix(id, string(identity.UserID(""))))
}

func (s Set) encode() string { return string(append([]byte{s.kind}, s.argument[:]...)) }

func (s Set) entryKey(name string) []byte { return []byte(keyIndex + s.encode() + name) }

func (s Set) countKey() []byte { return []byte(keyCount + s.encode()) }

func (s Set) isCounted() bool { return s.kind == setAll || s.kind == setOwner }

func parseIndexEntry(key []byte) (s Set, name string) {
	key = key[len(keyIndex):]
	return Set{key[0], [setSize - 1]byte(key[1:])}, string(key[setSize:])
}

// indexedSets returns the sets that contain the row's bucket, possibly with duplicates. The row may be nil.
func (b *bucketRow) indexedSets(name string) []Set {
	if b == nil || len(keyIndex)+setSize+len(name) > kv.KeyMax { // only a forged row has such a name
		return nil
	}
	if i := b.Incarnation.Value; i.AliasOf != "" {
		return []Set{{setAliasOf, i.bucketID()}}
	}
	v, live := b.toBucket(name, nil)
	if !live {
		return nil
	}

	sets := []Set{{}, WithID(v.ID), OwnedBy(v.Owner)}
	for _, g := range v.Grants {
		sets = append(sets, withPrincipal(string(g.Key)))
	}

	for _, id := range v.Policy.AccessKeys() {
		if v.Policy.NamesAccessKey(id) {
			sets = append(sets, withPrincipal(id))
		}
	}

	for _, rule := range v.NotificationRules {
		sets = append(sets, WithWebhook(rule.Webhook))
	}
	if v.NotificationFeeds() != 0 || v.Replication != nil {
		sets = append(sets, WithDestinations())
	}
	if v.ObjectLock != nil {
		sets = append(sets, WithObjectLock())
	}
	return sets
}

// MayHaveObjectLock reports whether a bucket has object lock, or is unknown on this replica. It reads only the index,
// so it works even if the bucket's row is unreadable.
func (t *Tables) MayHaveObjectLock(reader *replica.Reader, b BucketID) bool {
	prefix := WithID(b).entryKey("")
	entries := kv.Keys(reader.Records(), prefix, kv.PrefixEnd(prefix))
	return len(entries) != 1 || reader.Records().Get(WithObjectLock().entryKey(string(entries[0][len(prefix):]))) != nil
}

// indexHooks returns the hooks that maintain the index for the bucket table.
func indexHooks() replica.TxHooks[bucketRow] {
	return replica.TxHooks[bucketRow]{
		OnMerge: func(tx *replica.Tx, at replica.Address, old *bucketRow, _, joined bucketRow) error {
			name := string(at.Sort)
			return updateIndex(tx.Records(), name, old.indexedSets(name), joined.indexedSets(name))
		},
		OnRepair: func(tx *replica.Tx, at replica.Address, row *bucketRow) error {
			// The old row is unknown, so only a scan of the whole index finds its entries.
			var before []Set
			tx.Records().Ascend([]byte(keyIndex), kv.PrefixEnd([]byte(keyIndex)), func(key, _ []byte) bool {
				if set, name := parseIndexEntry(key); name == string(at.Sort) {
					before = append(before, set)
				}
				return true
			})
			return updateIndex(tx.Records(), string(at.Sort), before, row.indexedSets(string(at.Sort)))
		},
	}
}

// updateIndex moves a bucket from one list of sets to another.
func updateIndex(w kv.Writer, name string, before, after []Set) error {
	wanted := map[Set]bool{}
	for _, s := range after {
		wanted[s] = true
	}

	for _, s := range slices.Concat(before, after) {
		var err error
		switch key := s.entryKey(name); {
		case wanted[s] == (w.Get(key) != nil):
		case wanted[s]:
			err = s.addToCount(w, 1)
			w.Put(key, []byte{})
		default:
			err = s.addToCount(w, -1)
			w.Delete(key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addToCount adjusts the size of a counted set. Call it before changing the entry, as it may count the entries.
func (s Set) addToCount(w kv.Writer, delta int) error {
	if !s.isCounted() {
		return nil
	}
	n := s.readCount(w) + delta
	if n == 0 {
		w.Delete(s.countKey())
		return nil
	}
	sealed, err := codec.Seal(kindCount, 1, n)
	if err == nil {
		w.Put(s.countKey(), sealed)
	}
	return err
}

// readCount returns the size of a set. It counts the entries if the stored number is missing or corrupt.
func (s Set) readCount(r kv.Reader) int {
	if n, err := codec.Load[int](r.Get(s.countKey()), kindCount); err == nil {
		return n
	}
	return s.countEntries(r)
}

func (s Set) countEntries(r kv.Reader) (n int) {
	r.Ascend(s.entryKey(""), kv.PrefixEnd(s.entryKey("")), func(_, _ []byte) bool { n++; return true })
	return n
}

// isActive reports whether background work must watch the row, which is then flagged.
func (r writeLockRow) isActive() bool {
	return r.State == writesLocked || (r.State == writesOpen && r.Consumers != 0)
}

// writeLockHooks returns the hooks that flag the active rows of the write lock table.
func (t *Tables) writeLockHooks() replica.TxHooks[writeLockRow] {
	flag := func(tx *replica.Tx, at replica.Address, row *writeLockRow) error {
		t.writeLocks.SetFlag(tx, at.Sort, row != nil && row.isActive() && len(at.Sort) == len(BucketID{}))
		return nil
	}
	return replica.TxHooks[writeLockRow]{
		OnRepair: flag,
		OnMerge: func(tx *replica.Tx, at replica.Address, _ *writeLockRow, _, joined writeLockRow) error {
			return flag(tx, at, &joined)
		},
	}
}

// CheckRecord validates a record of the bucket index during an offline check of a store. known is false if the
// record belongs to another package.
func CheckRecord(key, value []byte) (known bool, err error) {
	if bytes.HasPrefix(key, []byte(keyCount)) {
		_, err = codec.Load[int](value, kindCount)
		return true, err
	}
	known = bytes.HasPrefix(key, []byte(keyIndex))
	if known && len(key) < len(keyIndex)+setSize {
		err = errors.New("truncated entry of the bucket index")
	}
	return known, err
}

// CheckIndex calls fault for each difference between the bucket index and the readable rows of a store.
func (t *Tables) CheckIndex(store kv.Reader, fault func(format string, args ...any)) {
	expected, counted := map[string]bool{}, map[Set]bool{}
	t.buckets.Each(store, func(at replica.Address, row bucketRow) bool {
		for _, s := range row.indexedSets(string(at.Sort)) {
			key := s.entryKey(string(at.Sort))
			expected[string(key)] = true
			if store.Get(key) == nil {
				fault("bucket %q is missing from set %x of the bucket index", at.Sort, s.encode())
			}
		}
		return true
	})

	for _, key := range kv.Keys(store, []byte(keyIndex), kv.PrefixEnd([]byte(keyIndex))) {
		if _, err := CheckRecord(key, nil); err != nil {
			continue
		}
		s, name := parseIndexEntry(key)
		if !expected[string(key)] {
			if _, _, err := t.buckets.Get(replica.NewReader(store, replica.GlobalPK()), []byte(name)); err == nil {
				fault("bucket %q does not belong in set %x of the bucket index", name, s.encode())
			}
		}
		if s.isCounted() && !counted[s] {
			counted[s] = true
			if stored, n := s.readCount(store), s.countEntries(store); stored != n {
				fault("set %x of the bucket index has %d buckets, but its count is %d", s.encode(), n, stored)
			}
		}
	}
}
