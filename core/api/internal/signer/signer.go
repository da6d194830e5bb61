// Package signer looks up the access key that signed a request, and interrupts requests whose access has been
// revoked.
//
// This package is not public API, and may change at any time.
package signer

import (
	"context"
	"errors"

	"granary/core/s3/auth"
	"granary/core/store/bucket"
)

// KeyStore looks up access keys. *bucket.Store implements it.
type KeyStore interface {
	// KeyWithValidSecrets returns an access key and its currently valid secrets.
	KeyWithValidSecrets(context.Context, bucket.KeyID) (bucket.Key, []string, error)
}

// SecretLookup returns an auth.SecretLookup for signature verification that is backed by keys. It stores the access key
// that it finds in found.
func SecretLookup(ctx context.Context, keys KeyStore, found *bucket.Key) auth.SecretLookup {
	return func(id auth.KeyID) ([]auth.Secret, error) {
		k, valid, err := keys.KeyWithValidSecrets(ctx, bucket.KeyID(id))
		switch {
		case errors.Is(err, bucket.ErrNoSuchKey):
			return nil, auth.ErrUnknownKey
		case errors.Is(err, bucket.ErrKeyExpired):
			return nil, auth.ErrKeyExpired
		case err != nil:
			return nil, err
		}
		*found = k
		secrets := make([]auth.Secret, len(valid))
		for i, s := range valid {
			secrets[i] = auth.Secret(s)
		}
		return secrets, nil
	}
}
