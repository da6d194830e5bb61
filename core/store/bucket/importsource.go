package bucket

import (
	"context"

	"granary/core/lib/hlc"
)

// ImportSource is a bucket in another S3 store that is being imported. Objects that have not been imported yet are
// served from it (read-through).
type ImportSource struct {
	Endpoint string `cbor:"1,keyasint"` // http://host or https://host
	Bucket   string `cbor:"2,keyasint"`
	Region   string `cbor:"3,keyasint,omitempty"`
	Key      string `cbor:"4,keyasint"` // access key ID in the remote store
	Secret   string `cbor:"5,keyasint"`
	// Since is the time at which read-through started, in Unix seconds. It is set by SetImportSource.
	Since int64 `cbor:"6,keyasint,omitempty"`
	// AllowDotSegments permits forwarding keys that contain a "." or ".." path segment.
	AllowDotSegments bool `cbor:"7,keyasint,omitempty"`
}

// String returns the source bucket's URL, without credentials.
func (s ImportSource) String() string { return s.Endpoint + "/" + s.Bucket }

// GoString returns the same as String, to keep the secret out of logs.
func (s ImportSource) GoString() string { return s.String() }

// SetImportSource sets the remote bucket from which missing objects are read; nil disables read-through.
// Cost and errors are the same as for SetReplication.
func (s *Store) SetImportSource(ctx context.Context, b Bucket, from *ImportSource) error {
	if from != nil {
		other := ReplicationTarget{
			Endpoint: from.Endpoint,
			Bucket:   from.Bucket,
			Region:   from.Region,
			Key:      from.Key,
			Secret:   from.Secret,
		}
		if err := other.Validate(b.Name); err != nil {
			return err
		}
	}

	err := s.editSameRow(ctx, b, func(row bucketRow, delta *bucketRow, stamp hlc.Stamp) error {
		if from != nil && row.Source.Value != nil {
			from.Since = row.Source.Value.Since
		} else if from != nil {
			from.Since = stamp.Time().Unix()
		}
		sourceSetting.assign(delta, stamp, from)
		return nil
	})
	if err != nil {
		return err
	}
	if from != nil {
		return nil
	}
	return s.deleteUnlistedKeys(ctx, b.ID)
}
