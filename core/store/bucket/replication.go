package bucket

import (
	"context"
	"fmt"

	"granary/core/rt/outbound"
)

// ReplicationTarget is the bucket in another S3 store to which a bucket is replicated.
type ReplicationTarget struct {
	Endpoint string `cbor:"1,keyasint"` // http://host or https://host
	Bucket   string `cbor:"2,keyasint"`
	Region   string `cbor:"3,keyasint,omitempty"`
	Key      string `cbor:"4,keyasint"` // access key ID in the remote store
	Secret   string `cbor:"5,keyasint"`
	// Prefix is prepended to object keys at the destination.
	Prefix string `cbor:"6,keyasint,omitempty"`
	// Deletions enables the replication of deletions.
	Deletions bool `cbor:"7,keyasint,omitempty"`
	// AllowDotSegments permits forwarding keys that contain a "." or ".." path segment.
	AllowDotSegments bool `cbor:"8,keyasint,omitempty"`
	// K2VEndpoint is the K2V endpoint of the same store. If it is empty, K2V items are not replicated.
	K2VEndpoint string `cbor:"9,keyasint,omitempty"`
	// DepartedNodes holds the short IDs of the nodes that were already lost or removed when the target was set,
	// separated by spaces. The loss of any other node pauses replication until it is confirmed.
	DepartedNodes string `cbor:"10,keyasint,omitempty"`
	// Restored is set from the restore of a backup until the target is set again. The destination may be newer than
	// the backup, so it receives only the objects that change, and no deletions or K2V items.
	Restored bool `cbor:"11,keyasint,omitempty"`
}

// SendsDeletions reports whether deletions are replicated at present. The expiry of a restored object must not delete
// its newer copy.
func (t ReplicationTarget) SendsDeletions() bool { return t.Deletions && !t.Restored }

// String returns the destination's URL, without credentials.
func (t ReplicationTarget) String() string { return t.Endpoint + "/" + t.Bucket + "/" + t.Prefix }

// GoString returns the same as String, to keep the secret out of logs.
func (t ReplicationTarget) GoString() string { return t.String() }

// Validate checks t as the replication target of the named bucket, without contacting it. A nil target is valid.
//
// Errors: ErrInvalidReplication.
func (t *ReplicationTarget) Validate(bucket string) error {
	if t == nil {
		return nil
	}
	u, err := outbound.ParseURL(t.Endpoint)
	switch {
	case err != nil:
		return fmt.Errorf("%w: endpoint: %w", ErrInvalidReplication, err)
	case u.RawQuery != "":
		return fmt.Errorf("%w: the endpoint %s must not have a query string", ErrInvalidReplication, t.Endpoint)
	case t.Bucket == "" || len(t.Bucket) > 255:
		return fmt.Errorf("%w: the remote bucket name is missing or too long", ErrInvalidReplication)
	case t.Key == "" || t.Secret == "" || len(t.Key)+len(t.Secret)+len(t.Region) > 4096:
		return fmt.Errorf("%w: the access key or secret for the remote store is missing or too long",
			ErrInvalidReplication)
	case len(t.Prefix) > 512:
		return fmt.Errorf("%w: the prefix has %d bytes, the maximum is 512", ErrInvalidReplication, len(t.Prefix))
	case t.Prefix != "" && t.Bucket == bucket:
		return fmt.Errorf("%w: with a prefix, the destination bucket must have a different name, to prevent a "+
			"replication loop", ErrInvalidReplication)
	case t.K2VEndpoint == "":
		return nil
	case t.Prefix != "":
		return fmt.Errorf("%w: K2V items cannot be replicated with a prefix", ErrInvalidReplication)
	}

	if u, err := outbound.ParseURL(t.K2VEndpoint); err != nil || u.RawQuery != "" {
		return fmt.Errorf("%w: the K2V endpoint must be an HTTP URL without a query string", ErrInvalidReplication)
	}
	return nil
}

// SetReplication sets the destination of bucket replication; nil disables it.
//
// Errors: ErrInvalidReplication; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetReplication(ctx context.Context, b Bucket, to *ReplicationTarget) error {
	if err := to.Validate(b.Name); err != nil {
		return err
	}
	return replicationSetting.set(ctx, s, b, to)
}
