package bucket

import (
	"bytes"
	"cmp"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/identity"
	"granary/core/store/internal/global"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

var kindBucket = codec.Register(0x50, 1, "bucket row")

// bucketIncarnation is the latest creation or deletion of a bucket or an alias under one name.
type bucketIncarnation struct {
	Live    bool           `cbor:"1,keyasint,omitempty"`
	ID      []byte         `cbor:"2,keyasint,omitempty"`
	Owner   identity.KeyID `cbor:"3,keyasint,omitempty"`
	Created int64          `cbor:"4,keyasint,omitempty"` // Unix milliseconds
	// PlaceBytes is the initial quota of a place, and 0 for other buckets; see Store.CreatePlace.
	PlaceBytes int64 `cbor:"5,keyasint,omitempty"`
	// Trash is set if the place was created with a trash, and therefore with versioning.
	Trash bool `cbor:"6,keyasint,omitempty"`
	// OwnerEnd is the grantEntry.KeyEnd of the grant that Owner gets with the bucket.
	OwnerEnd uint64 `cbor:"7,keyasint,omitempty"`
	// NoOwnerGrant is set if a restore has created the bucket without that grant.
	NoOwnerGrant bool `cbor:"8,keyasint,omitempty"`
	// AliasOf is set if the name is an alias of the bucket that has this name and ID. Live is then false.
	AliasOf string `cbor:"9,keyasint,omitempty"`
}

func (i bucketIncarnation) bucketID() (id BucketID) {
	copy(id[:], i.ID)
	return id
}

func (i bucketIncarnation) isAliasOf(id BucketID) bool { return i.AliasOf != "" && i.bucketID() == id }

func (i bucketIncarnation) equal(o bucketIncarnation) bool {
	return i.Live == o.Live && bytes.Equal(i.ID, o.ID) && i.Owner == o.Owner && i.Created == o.Created &&
		i.PlaceBytes == o.PlaceBytes && i.Trash == o.Trash && i.OwnerEnd == o.OwnerEnd &&
		i.NoOwnerGrant == o.NoOwnerGrant && i.AliasOf == o.AliasOf
}

// ownerPermissions returns the permission bits that the owner gets with the bucket.
func (i bucketIncarnation) ownerPermissions() uint8 {
	switch {
	case i.NoOwnerGrant:
		return 0
	case i.PlaceBytes > 0:
		return grantRead | grantWrite
	}
	return grantRead | grantWrite | grantOwner
}

// Permission bits of a grant.
const (
	grantRead  = uint8(policy.Read)
	grantWrite = uint8(policy.Write)
	grantOwner = uint8(policy.Owner)
	// grantEmptyTrash is outside policy.Any, so no policy action depends on it.
	grantEmptyTrash = grantOwner << 1
)

// grantEntry is the latest change of one key's grant on a bucket.
type grantEntry struct {
	Stamp hlc.Stamp `cbor:"1,keyasint"`
	Value uint8     `cbor:"2,keyasint,omitempty"` // permission bits; none after a revocation
	// KeyBorn is the birth timestamp of the key, with which the entry is collected. If it is zero, the entry stays.
	KeyBorn hlc.Stamp `cbor:"3,keyasint,omitempty"`
	// KeyEnd is the identity.Lifetime.End of the key. A deletion removes the grants that it finds, but one that has
	// failed can arrive later, and must not apply to a new holder of the name.
	KeyEnd uint64 `cbor:"4,keyasint,omitempty"`
}

// Join implements crdt.Lattice. The last writer wins.
func (g grantEntry) Join(o grantEntry) grantEntry {
	if cmp.Or(cmp.Compare(g.Stamp, o.Stamp), cmp.Compare(g.Value, o.Value), cmp.Compare(g.KeyBorn, o.KeyBorn),
		cmp.Compare(g.KeyEnd, o.KeyEnd)) < 0 {
		return o
	}
	return g
}

// bucketRow is a row of the bucket table. Its sort key is the bucket name. Grants and settings belong to the
// latest incarnation and are discarded with it, regardless of their timestamps.
type bucketRow struct {
	Incarnation crdt.LWW[bucketIncarnation]          `cbor:"1,keyasint"`
	Grants      crdt.Map[identity.KeyID, grantEntry] `cbor:"2,keyasint"`
	CORS        crdt.LWW[cors.Rules]                 `cbor:"3,keyasint,omitzero"`
	// Consistency is the default consistency level of requests.
	Consistency crdt.LWW[consistencyChoice] `cbor:"4,keyasint,omitzero"`
	// Policy is the bucket policy's original JSON document, or empty.
	Policy            crdt.LWW[string]                    `cbor:"5,keyasint,omitzero"`
	PublicAccessBlock crdt.LWW[*policy.PublicAccessBlock] `cbor:"6,keyasint,omitzero"`
	// Website is the static website hosting configuration, or nil if hosting is disabled.
	Website crdt.LWW[*website.Config] `cbor:"7,keyasint,omitzero"`
	Quota   crdt.LWW[Quota]           `cbor:"8,keyasint,omitzero"`
	Tags    crdt.LWW[tagging.Set]     `cbor:"10,keyasint,omitzero"`
	// Lifecycle holds the lifecycle rules.
	Lifecycle crdt.LWW[lifecycle.Rules] `cbor:"11,keyasint,omitzero"`
	// Versioning uses the version number nameRecord.WriteLock in place of a timestamp.
	Versioning crdt.LWW[Versioning] `cbor:"9,keyasint,omitzero"`
	// ObjectLock is the object lock configuration, or nil if object lock is not enabled.
	ObjectLock crdt.LWW[*ObjectLock] `cbor:"12,keyasint,omitzero"`
	// PrivateWebhooks holds the notification rules of operators, and NotificationRules those of S3 clients.
	PrivateWebhooks   crdt.LWW[ruleList] `cbor:"13,keyasint,omitzero"`
	NotificationRules crdt.LWW[ruleList] `cbor:"30,keyasint,omitzero"`
	// Replication is nil if bucket replication is disabled.
	Replication crdt.LWW[*ReplicationTarget] `cbor:"14,keyasint,omitzero"`
	// Source is nil if read-through is disabled.
	Source crdt.LWW[*ImportSource] `cbor:"15,keyasint,omitzero"`
	// MaxRetention is the bucket's maximum retention in days, or 0 if only the cluster's maximum applies.
	MaxRetention crdt.LWW[int] `cbor:"16,keyasint,omitzero"`
	// OfflineReads is the zero value if offline reads are disabled.
	OfflineReads crdt.LWW[OfflineReads] `cbor:"17,keyasint,omitzero"`
	// StorageClass is empty for STANDARD.
	StorageClass crdt.LWW[string] `cbor:"18,keyasint,omitzero"`

	Ownership         crdt.LWW[Ownership]  `cbor:"20,keyasint,omitzero"`
	PublicRead        crdt.LWW[bool]       `cbor:"21,keyasint,omitzero"`
	Encryption        crdt.LWW[Encryption] `cbor:"22,keyasint,omitzero"`
	MFADeleteDisabled crdt.LWW[bool]       `cbor:"23,keyasint,omitzero"`
	// Trash overrides bucketIncarnation.Trash once it has a timestamp.
	Trash crdt.LWW[bool] `cbor:"24,keyasint,omitzero"`
	// PolicyBindings is written together with Policy, and is void once Policy has a later timestamp.
	PolicyBindings crdt.LWW[[]identity.Binding] `cbor:"25,keyasint,omitzero"`
	// Owner overrides bucketIncarnation.Owner once the bucket has been transferred.
	Owner crdt.LWW[identity.KeyID] `cbor:"26,keyasint,omitzero"`
	// SavedAliases is set only in a backup. In the table, each alias has a row of its own.
	SavedAliases []string `cbor:"27,keyasint,omitempty"`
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

// MaxStamp returns the newest timestamp in the row, which an update must exceed.
func (b bucketRow) MaxStamp() hlc.Stamp {
	newest := b.Incarnation.Stamp
	for _, s := range allSettings {
		newest = max(newest, s.stamp(&b))
	}
	for _, g := range b.Grants.All() {
		newest = max(newest, g.Stamp)
	}
	return newest
}

func (b *bucketRow) owner() identity.KeyID { return cmp.Or(b.Owner.Value, b.Incarnation.Value.Owner) }

func (b *bucketRow) hasTrash() bool {
	hasInitialTrash := b.Trash.Stamp == 0 && b.Incarnation.Value.Trash
	return b.Trash.Value || hasInitialTrash
}

// versioning returns the versioning state that the bucket reports.
func (b *bucketRow) versioning() Versioning {
	hasInitialVersioning := b.Versioning.Stamp == 0 && b.Incarnation.Value.Trash
	if b.hasTrash() || hasInitialVersioning {
		return Versioned
	}
	return b.Versioning.Value
}

func (b bucketRow) toBucket(name string, cache *global.PolicyCache) (Bucket, bool) {
	incarnation := b.Incarnation.Value
	if !incarnation.Live || len(incarnation.ID) != len(BucketID{}) {
		return Bucket{}, false
	}

	out := Bucket{
		ID:                    BucketID(incarnation.ID),
		Name:                  name,
		Owner:                 b.owner(),
		Created:               time.UnixMilli(incarnation.Created).UTC(),
		CORS:                  b.CORS.Value,
		Consistency:           chosenLevels[b.Consistency.Value],
		HasDefaultConsistency: b.Consistency.Value == choiceDefault,
		Policy:                cache.Load(name, b.Policy.Value),
		PublicAccessBlock:     b.PublicAccessBlock.Value,
		OfflineReads:          b.OfflineReads.Value,
		Website:               b.Website.Value,
		Quota:                 b.Quota.Value,
		Versioning:            b.versioning(),
		Tags:                  b.Tags.Value,
		Lifecycle:             b.Lifecycle.Value,
		ObjectLock:            b.ObjectLock.Value,
		MaxRetentionDays:      b.MaxRetention.Value,
		PrivateWebhooks:       b.PrivateWebhooks.Value.Rules,
		NotificationRules:     b.NotificationRules.Value.Rules,
		Replication:           b.Replication.Value,
		Source:                b.Source.Value,
	}
	out.Place = incarnation.PlaceBytes > 0
	if b.Quota.Stamp == 0 { // a later grant can reach this node before the row that the creation has published
		out.Quota.Bytes = incarnation.PlaceBytes
	}
	out.Trash = b.hasTrash()
	if b.PolicyBindings.Stamp >= b.Policy.Stamp {
		out.PolicyBindings = b.PolicyBindings.Value
	}

	out.StorageClass = b.StorageClass.Value
	out.Ownership, out.PublicRead = b.Ownership.Value, b.PublicRead.Value
	out.Encryption, out.MFADeleteDisabled = b.Encryption.Value, b.MFADeleteDisabled.Value
	for key, g := range b.Grants.All() {
		if g.Value == 0 {
			continue
		}
		out.Grants = append(out.Grants, Grant{
			Key:        key,
			Read:       g.Value&grantRead != 0,
			Write:      g.Value&grantWrite != 0,
			Owner:      g.Value&grantOwner != 0,
			EmptyTrash: g.Value&grantEmptyTrash != 0,
			keyEnd:     g.KeyEnd,
		})
	}
	return out, true
}

// toBucket is bucketRow.toBucket with this node's cache of policies and its reservations. Every Bucket on which an
// access decision is made must come from here.
func (s *Store) toBucket(row bucketRow, name string) (Bucket, bool) {
	b, ok := row.toBucket(name, s.policies)
	if b.HasDefaultConsistency && !s.features.Has(replica.FeatureLinearizable) {
		b.Consistency = table.ReadAfterWrite
	}
	for _, r := range s.config.Reservations {
		if b.Owner == r.Owner {
			b.ReservedFor = r.Application
		}
	}
	return b, ok
}

func (g Grant) permissionBits() (b uint8) {
	if g.Read {
		b |= grantRead
	}
	if g.Write {
		b |= grantWrite
	}
	if g.Owner {
		b |= grantOwner
	}
	if g.EmptyTrash {
		b |= grantEmptyTrash
	}
	return b
}

// Tables holds the replicated tables of buckets, write locks, files and shared webhooks.
type Tables struct {
	// Identities holds the tables of package identity, whose rows the grants refer to.
	Identities *identity.Tables

	buckets    replica.Table[bucketRow]
	writeLocks replica.Table[writeLockRow]
	files      replica.Table[fileRow]
	webhooks   replica.Table[webhookRow]
}

// RegisterTables adds this package's tables to a node's registry.
func RegisterTables(r *replica.Registry) *Tables {
	t := &Tables{}
	*t = Tables{
		Identities: identity.RegisterTables(r),
		buckets: replica.Register(r, replica.TableDef[bucketRow]{
			ID:         replica.Bucket,
			Name:       "bucket",
			Kind:       kindBucket,
			PKLen:      1,
			Global:     true,
			Join:       bucketRow.Join,
			Stamp:      bucketRow.MaxStamp,
			TxHooks:    indexHooks(),
			BirthHooks: grantBirthHooks(),
		}),
		writeLocks: replica.Register(r, replica.TableDef[writeLockRow]{
			ID:      replica.WriteLock,
			Name:    "write lock",
			Kind:    kindWriteLock,
			PKLen:   1,
			Global:  true,
			Join:    writeLockRow.Join,
			TxHooks: t.writeLockHooks(),
		}),
		files: replica.Register(r, replica.TableDef[fileRow]{
			ID:     replica.File,
			Name:   "file",
			Kind:   kindFile,
			PKLen:  1,
			Global: true,
			Join:   fileRow.Join,
			Stamp:  fileRow.MaxStamp,
		}),
		webhooks: replica.Register(r, replica.TableDef[webhookRow]{
			ID:     replica.Webhook,
			Name:   "webhook",
			Kind:   kindWebhook,
			PKLen:  1,
			Global: true,
			Join:   webhookRow.Join,
			Stamp:  webhookRow.MaxStamp,
		}),
	}
	return t
}
