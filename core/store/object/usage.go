package object

import (
	"context"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
)

// Usage is the storage used by a bucket. Sizes are logical bytes, before replication and compression.
type Usage struct {
	Objects     int64
	Versions    int64 // includes delete markers; 0 in an unversioned bucket
	Bytes       int64 // total size of all objects and versions
	Uploads     int64 // multipart uploads in progress
	UploadBytes int64 // total size of their parts, including superseded attempts
	// Metadata is the number of bytes that the rows of these objects, versions and uploads count toward
	// quotas. Tombstones are not counted.
	Metadata int64
	// Trash is the part of Bytes and Metadata that belongs to no current object or upload.
	Trash TrashUsage
}

// TrashUsage is the storage used by a bucket's noncurrent versions and delete markers, which form the trash of a place.
type TrashUsage struct {
	// Known is false until a replica has counted the bucket's breakdown. The other fields
	// are then zero.
	Known bool
	// Bytes is the size and the metadata of their version rows. It may be off by a few bytes for each current
	// version whose tags, lock or class have changed, or that was restored below feature level 4.
	Bytes int64
	// MarkerCopies is the metadata of the object rows that repeat a delete marker.
	MarkerCopies int64
}

// PartQuotaBytes returns the metadata size, in bytes, that quotas count for one uploaded part of a key, in
// addition to the part's content.
func PartQuotaBytes(k Key) int64 { return model.PartCharge(k) }

// EstimateQuotaBytes approximates the metadata size, in bytes, that quotas count for one row of an object, a
// version, a delete marker or an upload. The exact number is only known once the row is encoded.
func EstimateQuotaBytes(k Key, headers []Header) int64 {
	return replica.RowCharge(len(k), model.TypicalRowBytes+model.SizeOfHeaders(headers))
}

// Add returns the sum of u and o. Its Trash is not known, since that concerns only single buckets.
func (u Usage) Add(o Usage) Usage {
	return Usage{u.Objects + o.Objects, u.Versions + o.Versions, u.Bytes + o.Bytes, u.Uploads + o.Uploads,
		u.UploadBytes + o.UploadBytes, u.Metadata + o.Metadata, TrashUsage{}}
}

// Usage returns the storage used by a bucket. Once the replicas have converged, it includes all acknowledged
// writes.
//
// Errors: *quorum.Error. Cost: 1 round trip, regardless of the number of objects.
func (s *Store) Usage(ctx context.Context, b bucket.BucketID) (Usage, error) {
	all, err := s.tables.Usage(ctx, model.PartitionKeyOf(b), "usage of bucket "+b.String(),
		table.UsageSpan{Table: replica.Object},
		table.UsageSpan{Table: replica.Version}, table.UsageSpan{Table: replica.Upload})
	if err != nil {
		return Usage{}, err
	}
	return combineUsage(all[0], all[1], all[2]), nil
}

// LocalUsage returns the storage used by a bucket according to this node's rows alone. ok is false if this
// node is not an in-sync replica of the bucket.
//
// Cost: a few hundred rows and digests, regardless of the number of objects.
func (s *Store) LocalUsage(b bucket.BucketID) (u Usage, ok bool, err error) {
	pk := model.PartitionKeyOf(b)
	view, err := s.topology.View(layout.PrefixOf(pk))
	if err != nil || !slices.Contains(view.ReadSet().Nodes, s.env.Self()) {
		return u, false, err
	}
	err = s.tables.Store.ViewLocal(pk, func(r *replica.Reader) error {
		if ok = migration.AdmitRead(s.env, r.Records(), view.Plan()) == nil; ok {
			objects := s.tables.Store.LocalUsage(r, replica.Object, nil, nil)
			versions := s.tables.Store.LocalUsage(r, replica.Version, nil, nil)
			u = combineUsage(objects, versions, s.tables.Store.LocalUsage(r, replica.Upload, nil, nil))
		}
		return nil
	})
	return u, ok, err
}

// combineUsage combines the totals of the object, version and upload tables.
func combineUsage(objects, versions, uploads merkle.Usage) Usage {
	var trash TrashUsage
	if objects.HasBreakdown {
		noncurrent := versions.Bytes + versions.Metadata - objects.Breakdown.Current
		trash = TrashUsage{Known: true, Bytes: max(noncurrent, 0), MarkerCopies: objects.Breakdown.Markers}
	}
	return Usage{objects.Count, versions.Count, objects.Bytes + versions.Bytes, uploads.Count,
		max(uploads.Bytes, 0), objects.Metadata + versions.Metadata + max(uploads.Metadata, 0), trash}
}
