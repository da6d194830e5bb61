package object

import (
	"context"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
)

// Usage is how full a bucket is. Sizes are in bytes, as clients see them: without copies and compression.
type Usage struct {
	Objects     int64
	Versions    int64 // with delete markers; 0 in a bucket without versions
	Bytes       int64 // of the objects, with their versions
	Uploads     int64 // multipart uploads in progress
	UploadBytes int64 // of their parts, with those that were uploaded again
	// Metadata is what quotas charge for the rows of all these. Tombstones are not charged.
	Metadata int64
}

// typicalRowBytes approximates an encoded row of an object, a version or a part, without stored headers.
const typicalRowBytes = 128

// PartCharge returns the metadata bytes that one uploaded part of a key adds to the usage.
func PartCharge(k Key) int64 { return replica.RowCharge(len(k), typicalRowBytes) }

// EstimateCharge approximates the metadata bytes that one row of an object, a version, a delete marker or an
// upload adds to the usage. The exact number is only known once the row is encoded.
func EstimateCharge(k Key, headers []Header) int64 {
	size := typicalRowBytes
	for _, h := range headers {
		size += len(h.Name) + len(h.Value)
	}
	return replica.RowCharge(len(k), size)
}

// Add returns the usage of two buckets together.
func (u Usage) Add(o Usage) Usage {
	return Usage{u.Objects + o.Objects, u.Versions + o.Versions, u.Bytes + o.Bytes, u.Uploads + o.Uploads,
		u.UploadBytes + o.UploadBytes, u.Metadata + o.Metadata}
}

// Usage returns how full a bucket is. It counts all acknowledged writes, once its replicas have the same
// rows.
//
// Errors: *quorum.Error. Cost: 1 round, however many objects there are.
func (s *Store) Usage(ctx context.Context, b bucket.BucketID) (Usage, error) {
	all, err := s.tables.Usage(ctx, pkOf(b), "usage of bucket "+b.String(), table.Span{Table: replica.Object},
		table.Span{Table: replica.Version}, table.Span{Table: replica.Upload})
	if err != nil {
		return Usage{}, err
	}
	return usageOf(all[0], all[1], all[2]), nil
}

// UsageHere returns how full a bucket is by the rows of this node alone. ok is false if the node does not
// have all of them.
//
// Cost: some hundred rows and digests, however many objects there are.
func (s *Store) UsageHere(b bucket.BucketID) (u Usage, ok bool, err error) {
	pk := pkOf(b)
	view, err := s.topology.View(layout.PrefixOf(pk))
	if err != nil || !slices.Contains(view.ReadSet().Nodes, s.env.Self()) {
		return u, false, err
	}
	err = s.tables.Local(pk, func(r *replica.Reader) error {
		if ok = migration.AdmitRead(s.env, r.Records(), view.Plan()) == nil; ok {
			objects := s.tables.LocalUsage(r, replica.Object, nil, nil)
			versions := s.tables.LocalUsage(r, replica.Version, nil, nil)
			u = usageOf(objects, versions, s.tables.LocalUsage(r, replica.Upload, nil, nil))
		}
		return nil
	})
	return u, ok, err
}

// usageOf adds up what tables count.
func usageOf(objects, versions, uploads merkle.Usage) Usage {
	return Usage{objects.Count, versions.Count, objects.Bytes + versions.Bytes, uploads.Count,
		max(uploads.Bytes, 0), objects.Metadata + versions.Metadata + max(uploads.Metadata, 0)}
}
