package bucket

import "context"

// BlockedSSEC is the value of Encryption.Blocked that rejects uploads with customer-provided keys.
const BlockedSSEC = "SSE-C"

// Encryption holds the options of a bucket's S3 encryption configuration. Whether data is encrypted at rest
// depends only on the configuration of the nodes.
type Encryption struct {
	// BucketKey is S3's BucketKeyEnabled. It concerns only AWS KMS keys, so it is reported but has no effect.
	BucketKey bool `cbor:"1,keyasint,omitempty"`
	// Blocked is the encryption type that new objects must not use: BlockedSSEC, "NONE", or empty if the
	// configuration does not name one.
	Blocked string `cbor:"2,keyasint,omitempty"`
}

// SetEncryption replaces a bucket's encryption configuration.
//
// Errors: ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetEncryption(ctx context.Context, b Bucket, e Encryption) error {
	return encryptionSetting.set(ctx, s, b, e)
}
