package bucket

import (
	"context"
	"fmt"

	"granary/core/rt/outbound"
)

// CopyTo is a bucket of another store, to which a bucket is copied.
type CopyTo struct {
	Endpoint string `cbor:"1,keyasint"` // http://host or https://host
	Bucket   string `cbor:"2,keyasint"`
	Region   string `cbor:"3,keyasint,omitempty"`
	Key      string `cbor:"4,keyasint"` // of access, there
	Secret   string `cbor:"5,keyasint"`
	// Prefix comes before the keys there.
	Prefix string `cbor:"6,keyasint,omitempty"`
	// Deletions says that what is deleted here is deleted there, too.
	Deletions bool `cbor:"7,keyasint,omitempty"`
	// AllowDotSegments also forwards keys with a "." or ".." segment.
	AllowDotSegments bool `cbor:"8,keyasint,omitempty"`
}

// String returns where it leads, without the secret.
func (c CopyTo) String() string { return c.Endpoint + "/" + c.Bucket + "/" + c.Prefix }

// GoString is String, so that no log has the secret.
func (c CopyTo) GoString() string { return c.String() }

// check checks where a bucket is copied to.
func (c *CopyTo) check(bucket string) error {
	if c == nil {
		return nil
	}
	u, err := outbound.ParseURL(c.Endpoint)
	switch {
	case err != nil:
		return fmt.Errorf("%w: endpoint: %w", ErrInvalidCopy, err)
	case u.RawQuery != "":
		return fmt.Errorf("%w: the endpoint %s has a query", ErrInvalidCopy, c.Endpoint)
	case c.Bucket == "" || len(c.Bucket) > 255:
		return fmt.Errorf("%w: want the name of the other bucket", ErrInvalidCopy)
	case c.Key == "" || c.Secret == "" || len(c.Key)+len(c.Secret)+len(c.Region) > 4096:
		return fmt.Errorf("%w: want an access key of the other store, with its secret", ErrInvalidCopy)
	case len(c.Prefix) > 512:
		return fmt.Errorf("%w: a prefix of %d bytes, at most 512", ErrInvalidCopy, len(c.Prefix))
	case c.Prefix != "" && c.Bucket == bucket:
		return fmt.Errorf("%w: with a prefix, the other bucket needs another name: if it is this one, each "+
			"copy is copied again", ErrInvalidCopy)
	}
	return nil
}

// SetCopyTo says where a bucket is copied to; nil: nowhere. Of two concurrent changes one wins. Rounds: 2.
//
// Errors: ErrInvalidCopy; ErrNoSuchBucket, also if the name now belongs to another bucket; *quorum.Error.
func (s *Store) SetCopyTo(ctx context.Context, b Bucket, to *CopyTo) error {
	if err := to.check(b.Name); err != nil {
		return err
	}
	return replicationSetting.set(ctx, s, b, to)
}
