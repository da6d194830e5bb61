package world

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
	"granary/sim/check"
)

// The types below declare the stored fields of a bucket's three records. Package bucket has its own comparison of
// them, on which its repairs depend, and which the check therefore must not use.

// Kinds of the stored records.
const (
	kindNameRecord    codec.Kind = 0x52
	kindRegisterState codec.Kind = 0x60
)

// bucketRegisterPrefix precedes a bucket's name in the key of its Paxos register.
const bucketRegisterPrefix = keyspace.PaxosRegister + "bucket/"

// writesLocked is the state of a write lock row during the deletion of its bucket.
const writesLocked = 1

type storedRegister struct {
	Accepted struct {
		Round uint64    `cbor:"1,keyasint"`
		Node  rt.NodeID `cbor:"2,keyasint"`
	} `cbor:"2,keyasint"`
	Value []byte `cbor:"3,keyasint"`
}

type storedIncarnation struct {
	Live         bool   `cbor:"1,keyasint"`
	ID           []byte `cbor:"2,keyasint"`
	Owner        string `cbor:"3,keyasint"`
	Created      int64  `cbor:"4,keyasint"`
	PlaceBytes   int64  `cbor:"5,keyasint"`
	Trash        bool   `cbor:"6,keyasint"`
	OwnerEnd     uint64 `cbor:"7,keyasint"`
	NoOwnerGrant bool   `cbor:"8,keyasint"`
}

type storedName struct {
	Incarnation storedIncarnation      `cbor:"2,keyasint"`
	Count       uint64                 `cbor:"3,keyasint"`
	Locked      bool                   `cbor:"4,keyasint"`
	Versioning  bucket.Versioning      `cbor:"5,keyasint"`
	ObjectLock  bool                   `cbor:"6,keyasint"`
	Consumers   bucket.ChangeConsumers `cbor:"7,keyasint"`
}

type storedSetting[T any] struct {
	Stamp uint64 `cbor:"1,keyasint"`
	Value T      `cbor:"2,keyasint"`
}

type storedRules struct {
	Rules    []bucket.NotificationRule `cbor:"1,keyasint"`
	LastFeed bucket.ChangeConsumers    `cbor:"2,keyasint"`
}

type storedBucket struct {
	Incarnation   storedSetting[storedIncarnation]         `cbor:"1,keyasint"`
	Versioning    storedSetting[bucket.Versioning]         `cbor:"9,keyasint"`
	ObjectLock    storedSetting[*bucket.ObjectLock]        `cbor:"12,keyasint"`
	Webhooks      storedSetting[storedRules]               `cbor:"13,keyasint"`
	Replication   storedSetting[*bucket.ReplicationTarget] `cbor:"14,keyasint"`
	Trash         storedSetting[bool]                      `cbor:"24,keyasint"`
	Notifications storedSetting[storedRules]               `cbor:"30,keyasint"`
}

// neededFeeds returns the change feeds that the bucket's notification rules and its replication read.
func (b storedBucket) neededFeeds() (feeds bucket.ChangeConsumers) {
	for _, rule := range slices.Concat(b.Webhooks.Value.Rules, b.Notifications.Value.Rules) {
		feeds |= rule.Feed
	}
	if b.Replication.Value != nil {
		feeds |= bucket.Replicator
	}
	return feeds
}

type storedWriteLock struct {
	Count      uint64                 `cbor:"1,keyasint"`
	State      uint8                  `cbor:"2,keyasint"`
	Name       string                 `cbor:"3,keyasint"`
	Versioning bucket.Versioning      `cbor:"4,keyasint"`
	Consumers  bucket.ChangeConsumers `cbor:"5,keyasint"`
}

// checkBuckets checks that the register, the bucket row and the write lock row of each bucket agree. It reads the rows
// of one machine, because check.ReplicasConverged compares them with the others.
func (a *replicaAudit) checkBuckets() error {
	store := a.machines[0].KV.Reader()
	registers, registersErr := a.readBucketRegisters()
	rows, rowsErr := readGlobalTable[storedBucket](a.storageReader, store, replica.Bucket)
	locks, locksErr := readGlobalTable[storedWriteLock](a.storageReader, store, replica.WriteLock)
	if err := errors.Join(registersErr, rowsErr, locksErr); err != nil {
		return fmt.Errorf("read the records of buckets: %w", err)
	}

	names := slices.Concat(slices.Sorted(maps.Keys(registers)), slices.Sorted(maps.Keys(rows)))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		register := registers[name]
		if fact := findContradiction(register, rows[name], locks[string(register.Incarnation.ID)]); fact != "" {
			a.report(check.Contradictory, "", "the records of bucket %s disagree about %s: register %+v, row %+v, "+
				"write lock %+v", name, fact, register, rows[name], locks[string(register.Incarnation.ID)])
		}
	}
	for _, id := range slices.Sorted(maps.Keys(locks)) {
		if locks[id].State == writesLocked {
			a.report(check.Contradictory, "", "bucket %s (%x) is locked for a deletion that has ended",
				locks[id].Name, id)
		}
	}
	return nil
}

// findContradiction names a fact about which the records of a bucket disagree, or returns "". A missing record is zero.
func findContradiction(register storedName, row storedBucket, lock storedWriteLock) string {
	decided, published := register.Incarnation, row.Incarnation.Value
	reported, hasTrash := row.Versioning.Value, row.Trash.Value
	if row.Versioning.Stamp == 0 && published.Trash { // a place that was created with a trash
		reported = bucket.Versioned
	}
	if row.Trash.Stamp == 0 {
		hasTrash = published.Trash
	}

	switch {
	case decided.Live != published.Live:
		return "its existence"
	case !decided.Live:
		return ""
	case !slices.Equal(decided.ID, published.ID) || decided.Owner != published.Owner:
		return "its ID or owner"
	case register.Versioning != reported || register.Versioning != lock.Versioning:
		return "versioning"
	case register.ObjectLock != (row.ObjectLock.Value != nil):
		return "object lock"
	case (register.ObjectLock || hasTrash) && register.Versioning != bucket.Versioned:
		return "the versioning that its object lock or trash needs"
	case register.Consumers != lock.Consumers || row.neededFeeds()&^lock.Consumers != 0:
		return "the consumers of its changes"
	case register.Locked || lock.State != 0 || register.Count != lock.Count:
		return "its write lock"
	}
	return ""
}

// readBucketRegisters returns, by bucket name, the value that a voter has accepted under the highest ballot.
func (a *replicaAudit) readBucketRegisters() (map[string]storedName, error) {
	var failed error
	latest, names := map[string]storedRegister{}, map[string]storedName{}
	for _, m := range a.machines {
		if role, ok := a.layout.Role(m.ID); !ok || !role.IsStorageNode() {
			continue
		}
		prefix := []byte(bucketRegisterPrefix)
		m.KV.Reader().Ascend(prefix, kv.PrefixEnd(prefix), func(key, stored []byte) bool {
			name := string(key[len(prefix):])
			state, err := loadFields[storedRegister](stored, kindRegisterState)
			ballot, highest := state.Accepted, latest[name].Accepted
			if err == nil && cmp.Or(cmp.Compare(ballot.Round, highest.Round), ballot.Node.Compare(highest.Node)) > 0 {
				latest[name] = state
				names[name], err = loadFields[storedName](state.Value, kindNameRecord)
			}
			failed = errors.Join(failed, err)
			return true
		})
	}
	return names, failed
}

// loadFields decodes the fields of a sealed record that T declares.
func loadFields[T any](sealed []byte, kind codec.Kind) (fields T, err error) {
	_, payload, err := codec.Open(sealed, kind)
	if err == nil {
		err = codec.UnmarshalEnvelope(payload, &fields)
	}
	return fields, err
}

// readGlobalTable decodes the fields that T declares in each row of a global table, and returns them by sort key.
func readGlobalTable[T any](s *storageReader, store kv.Reader, id replica.TableID) (rows map[string]T, failed error) {
	rows = map[string]T{}
	start, end := replica.NewReader(nil, replica.GlobalPK()).KeyBounds(id, nil, nil)
	store.Ascend(start, end, func(key, stored []byte) bool {
		var row T
		failed = codec.UnmarshalEnvelope(s.unseal(id, stored), &row)
		rows[string(key[len(start):])] = row
		return failed == nil
	})
	return rows, failed
}
