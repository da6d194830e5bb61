package bucket

import (
	"context"

	"granary/core/lib/hlc"
)

// Source is a bucket of another store that is being imported. Objects that are not here yet are read from
// there (read-through).
type Source struct {
	Endpoint string `cbor:"1,keyasint"` // http://host or https://host
	Bucket   string `cbor:"2,keyasint"`
	Region   string `cbor:"3,keyasint,omitempty"`
	Key      string `cbor:"4,keyasint"` // of access, there
	Secret   string `cbor:"5,keyasint"`
	// Since is when the read-through began, in seconds since 1970. SetSource sets it.
	Since int64 `cbor:"6,keyasint,omitempty"`
	// AllowDotSegments also forwards keys with a "." or ".." segment.
	AllowDotSegments bool `cbor:"7,keyasint,omitempty"`
}

// String returns where it is, without the secret.
func (s Source) String() string { return s.Endpoint + "/" + s.Bucket }

// GoString is String, so that no log has the secret.
func (s Source) GoString() string { return s.String() }

// SetSource says from where a bucket reads the objects that it lacks; nil: from nowhere. The cluster must
// have membership.LevelReadThrough. Rounds and errors are those of SetCopyTo.
func (s *Store) SetSource(ctx context.Context, b Bucket, from *Source) error {
	if from != nil {
		other := CopyTo{Endpoint: from.Endpoint, Bucket: from.Bucket, Region: from.Region, Key: from.Key,
			Secret: from.Secret}
		if err := other.check(b.Name); err != nil {
			return err
		}
	}
	return s.changeBucket(ctx, b, func(delta *bucketRow, stamp hlc.Stamp) {
		if from != nil && b.Source != nil {
			from.Since = b.Source.Since
		} else if from != nil {
			from.Since = stamp.Time().Unix()
		}
		sourceSetting.assign(delta, stamp, from)
	})
}
