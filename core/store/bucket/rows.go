package bucket

import (
	"bytes"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

var kindBucket = codec.Register(0x50, 1, "bucket row")

// bucketIncarnation is the latest creation or deletion of a bucket name.
type bucketIncarnation struct {
	Live    bool   `cbor:"1,keyasint,omitempty"`
	ID      []byte `cbor:"2,keyasint,omitempty"`
	Owner   KeyID  `cbor:"3,keyasint,omitempty"`
	Created int64  `cbor:"4,keyasint,omitempty"` // ms since the Unix epoch
}

func (l bucketIncarnation) equal(o bucketIncarnation) bool {
	return l.Live == o.Live && bytes.Equal(l.ID, o.ID) && l.Owner == o.Owner && l.Created == o.Created
}

// Permission bits of a grant.
const (
	grantRead  = uint8(policy.Read)
	grantWrite = uint8(policy.Write)
	grantOwner = uint8(policy.Owner)
)

// bucketRow is stored under the bucket's name. Grants and settings belong to the latest incarnation: they are
// deleted with it, whatever the clocks of the writers.
type bucketRow struct {
	Incarnation crdt.LWW[bucketIncarnation]      `cbor:"1,keyasint"`
	Grants      crdt.Map[KeyID, crdt.LWW[uint8]] `cbor:"2,keyasint"`
	CORS        crdt.LWW[cors.Rules]             `cbor:"3,keyasint,omitzero"`
	// Level is the default consistency of requests.
	Level crdt.LWW[table.Consistency] `cbor:"4,keyasint,omitzero"`
	// Policy is the JSON document as it was written, empty for none.
	Policy crdt.LWW[string]                    `cbor:"5,keyasint,omitzero"`
	Block  crdt.LWW[*policy.PublicAccessBlock] `cbor:"6,keyasint,omitzero"`
	// Site configures the bucket as a web site; nil: it is none.
	Site  crdt.LWW[*website.Site] `cbor:"7,keyasint,omitzero"`
	Quota crdt.LWW[Quota]         `cbor:"8,keyasint,omitzero"`
	Tags  crdt.LWW[tagging.Set]   `cbor:"10,keyasint,omitzero"`
	// Lifecycle says what goes of the bucket's objects.
	Lifecycle crdt.LWW[lifecycle.Rules] `cbor:"11,keyasint,omitzero"`
	// Versioning has the count of the change as its stamp, see nameRecord.WriteLock.
	Versioning crdt.LWW[Versioning] `cbor:"9,keyasint,omitzero"`
	// ObjectLock is nil if the bucket has none.
	ObjectLock crdt.LWW[*ObjectLock] `cbor:"12,keyasint,omitzero"`
	// Notification is nil if no webhook is told of changes.
	Notification crdt.LWW[*Notification] `cbor:"13,keyasint,omitzero"`
	// CopyTo is nil if the bucket is not copied.
	CopyTo crdt.LWW[*CopyTo] `cbor:"14,keyasint,omitzero"`
	// Source is nil if the bucket has no read-through.
	Source crdt.LWW[*Source] `cbor:"15,keyasint,omitzero"`
	// MaxRetention is in days; 0 if the bucket has no maximum of its own.
	MaxRetention crdt.LWW[int] `cbor:"16,keyasint,omitzero"`
}

// Join implements crdt.Lattice.
func (b bucketRow) Join(o bucketRow) bucketRow {
	out := bucketRow{Incarnation: b.Incarnation.Join(o.Incarnation)}
	for _, r := range [...]bucketRow{b, o} {
		if r.Incarnation.Stamp == out.Incarnation.Stamp && r.Incarnation.Value.equal(out.Incarnation.Value) {
			out.Grants, out.Versioning = out.Grants.Join(r.Grants), out.Versioning.Join(r.Versioning)
			for _, s := range allSettings {
				s.join(&out, &r)
			}
		}
	}
	return out
}

// stamp is the newest timestamp in the row. A change of the row needs a later one.
func (b bucketRow) stamp() hlc.Stamp {
	newest := b.Incarnation.Stamp
	for _, s := range allSettings {
		newest = max(newest, s.stamp(&b))
	}
	for _, g := range b.Grants.All() {
		newest = max(newest, g.Stamp)
	}
	return newest
}

func (b bucketRow) bucket(name string, of *policies) (Bucket, bool) {
	incarnation := b.Incarnation.Value
	if !incarnation.Live || len(incarnation.ID) != len(BucketID{}) {
		return Bucket{}, false
	}
	out := Bucket{ID: BucketID(incarnation.ID), Name: name, Owner: incarnation.Owner,
		Created: time.UnixMilli(incarnation.Created).UTC(), CORS: b.CORS.Value,
		Consistency: b.Level.Value, Policy: of.load(name, b.Policy.Value), Block: b.Block.Value,
		Site: b.Site.Value, Quota: b.Quota.Value, Versioning: b.Versioning.Value, Tags: b.Tags.Value,
		Lifecycle: b.Lifecycle.Value, ObjectLock: b.ObjectLock.Value, MaxRetentionDays: b.MaxRetention.Value,
		Notification: b.Notification.Value, CopyTo: b.CopyTo.Value, Source: b.Source.Value}
	for key, g := range b.Grants.All() {
		if g.Value == 0 {
			continue
		}
		out.Grants = append(out.Grants, Grant{Key: key, Read: g.Value&grantRead != 0,
			Write: g.Value&grantWrite != 0,
			Owner: g.Value&grantOwner != 0})
	}
	return out, true
}

func (g Grant) bits() (b uint8) {
	if g.Read {
		b |= grantRead
	}
	if g.Write {
		b |= grantWrite
	}
	if g.Owner {
		b |= grantOwner
	}
	return b
}

// Rows are the registered tables of this package.
type Rows struct {
	buckets    *replica.Table[bucketRow]
	keys       *replica.Table[keyRow]
	writeLocks *replica.Table[writeLockRow]
	files      *replica.Table[fileRow]
	tokens     *replica.Table[tokenRow]
}

// RegisterTables adds this package's tables to a node's registry.
func RegisterTables(r *replica.Registry) *Rows {
	return &Rows{
		buckets: replica.Register(r, replica.Def[bucketRow]{ID: replica.Bucket, Name: "bucket", Kind: kindBucket,
			Version: 1,
			PKLen:   1, Global: true, Join: bucketRow.Join, Stamp: bucketRow.stamp}),
		keys: replica.Register(r, replica.Def[keyRow]{ID: replica.Key, Name: "key", Kind: kindKey, Version: 1,
			PKLen: 1, Global: true, Join: keyRow.Join, Stamp: keyRow.stamp}),
		writeLocks: replica.Register(r, replica.Def[writeLockRow]{ID: replica.WriteLock, Name: "write lock",
			Kind: kindWriteLock, Version: 1,
			PKLen: 1, Global: true, Join: writeLockRow.Join}),
		files: replica.Register(r, replica.Def[fileRow]{ID: replica.File, Name: "file", Kind: kindFile, Version: 1,
			PKLen: 1, Global: true, Join: fileRow.Join, Stamp: fileRow.stamp}),
		tokens: replica.Register(r, replica.Def[tokenRow]{ID: replica.Token, Name: "token", Kind: kindToken,
			Version: 1, PKLen: 1, Global: true, Join: tokenRow.Join,
			Stamp: func(t tokenRow) hlc.Stamp { return t.State.Stamp }}),
	}
}

// ms is a timestamp as the rows store it, in milliseconds.
func ms(s hlc.Stamp) int64 { return s.Time().UnixMilli() }
