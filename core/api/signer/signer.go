// Package signer looks up the access key that signed a request, and interrupts requests whose access has been
// revoked.
package signer

import (
	"context"
	"errors"

	"granary/core/s3/auth"
	"granary/core/store/bucket"
)

// Keys looks up access keys. *bucket.Store implements it.
type Keys interface {
	// Secrets returns an access key and its currently valid secrets.
	Secrets(context.Context, bucket.KeyID) (bucket.Key, []string, error)
}

// Lookup returns an auth.Lookup for signature verification that is backed by keys. It stores the access key
// that it finds in found.
func Lookup(ctx context.Context, keys Keys, found *bucket.Key) auth.Lookup {
	return func(id auth.KeyID) ([]auth.Secret, error) {
		k, valid, err := keys.Secrets(ctx, bucket.KeyID(id))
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
