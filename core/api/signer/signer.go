// Package signer finds the access keys that sign requests, and cuts off requests that are revoked.
package signer

import (
	"context"
	"errors"

	"granary/core/s3/auth"
	"granary/core/store/bucket"
)

// Keys has the access keys; *bucket.Store implements it.
type Keys interface {
	// Secrets finds an access key, and returns the secrets that may sign for it now.
	Secrets(context.Context, bucket.KeyID) (bucket.Key, []string, error)
}

// Lookup returns the look-up for a signature, which stores the access key in found.
func Lookup(ctx context.Context, keys Keys, found *bucket.Key) auth.Lookup {
	return func(id auth.KeyID) ([]auth.Secret, error) {
		k, valid, err := keys.Secrets(ctx, bucket.KeyID(id))
		switch {
		case errors.Is(err, bucket.ErrNoSuchKey):
			return nil, auth.ErrUnknownKey
		case errors.Is(err, bucket.ErrKeyEnded):
			return nil, auth.ErrKeyEnded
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
