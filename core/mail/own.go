package mail

import (
	"context"
	"errors"
	"fmt"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
)

// The functions in this file serve users who keep their account in a bucket of their own, and never give a
// password or a private key to the store's operator.

const probePartition = "probe"

// ErrNoConditionalWrites means that a store accepts K2V writes whose condition does not hold. Mail in such a
// store would lose mailboxes and messages.
var ErrNoConditionalWrites = errors.New("the store ignores the conditions of K2V writes (If-Match and " +
	"If-None-Match), so it would lose mail")

// CheckConditionalWrites tests that the store of Config.Bucket accepts a conditional write if its condition
// holds, and rejects it otherwise. It writes and deletes one item. It cannot show that a store also decides
// concurrent writes correctly.
//
// Errors: ErrNoConditionalWrites.
func (s *Store) CheckConditionalWrites(ctx context.Context) (err error) {
	b, key := s.newBucket(s.config.Bucket), s.randomSuffix()
	defer func() {
		ctx, cancel := s.env.WithTimeout(ctx, requestTimeout)
		defer cancel()
		probe := client.DeleteRange{PK: probePartition, Start: key, SingleItem: true}
		_, cleanupErr := b.k2v.DeleteBatch(ctx, []client.DeleteRange{probe})
		if err == nil {
			err = cleanupErr
		}
	}()

	var token client.CausalityToken // of the item before the round's writes
	for round := range byte(2) {
		if _, err := b.compareAndSwap(ctx, probePartition, key, token, []byte{round, 0}); err != nil {
			return err
		}
		if _, err := b.compareAndSwap(ctx, probePartition, key, token, []byte{round, 1}); err == nil {
			return ErrNoConditionalWrites
		} else if !errors.Is(err, errConflict) {
			return err
		}
		found, err := b.readBatch(ctx, itemSearch(probePartition, key))
		if err != nil {
			return err
		}
		token = causalityTokenOf(found[0])
	}
	return nil
}

// InitAccount creates an account in the existing bucket Config.Bucket, and returns its recovery key. The keys
// are generated in this process, and the bucket receives only the public key and encrypted values.
//
// Errors: ErrExists if the bucket holds an account; ErrInvalid.
func (s *Store) InitAccount(ctx context.Context, address, password string) (recovery string, err error) {
	name, err := canonicalAddress(address)
	if err != nil {
		return "", err
	}

	u := s.userByBucket(s.config.Bucket)
	p := &profile{Format: s.clusterFormat(), Address: name, Created: s.env.Wall().Unix(), Salt: s.env.Secret(16)}
	if recovery, err = u.generateRootKey(ctx, p, password, nil); err != nil {
		return "", err
	}

	err = u.bucket.updateItem(ctx, accountPartition, profileKey, func(old []byte) ([]byte, error) {
		if old != nil {
			return nil, fmt.Errorf("a mail account %w in the bucket %s", ErrExists, u.bucket.name)
		}
		return codec.Seal(kindProfile, 1, p)
	})
	if err != nil {
		return "", err
	}
	return recovery, nil
}

// AccountAddress returns the address of the account in a bucket. Errors: ErrNoUser.
func (s *Store) AccountAddress(ctx context.Context, bucket string) (string, error) {
	p, _, err := s.newBucket(bucket).readStoredProfile(ctx)
	return p.Address, err
}

// AttachUser adds the account that InitAccount has created in a bucket to the directory, so that mail to its
// address is delivered there. The Store's access key must be allowed to read and write the bucket. RemoveUser
// leaves an attached bucket intact. The call is idempotent.
//
// Errors: ErrNoUser; ErrExists; ErrInvalid if the account has a different address.
func (s *Store) AttachUser(ctx context.Context, address, bucket string) error {
	name, err := canonicalAddress(address)
	if err != nil {
		return err
	}
	if actual, err := s.AccountAddress(ctx, bucket); err != nil {
		return err
	} else if actual != name {
		return fmt.Errorf("%w address: the account in the bucket %s is that of %.100q", ErrInvalid, bucket, actual)
	}
	if err := s.newBucket(DirectoryBucket).ensureBucket(ctx); err != nil {
		return err
	}

	return s.directory.updateAddress(ctx, name, func(a *addressEntry) error {
		if a.Bucket == "" && !a.Alias {
			*a = addressEntry{Bucket: bucket, Attached: true}
		} else if !a.isAddressOf(bucket) {
			return fmt.Errorf("address %s %w", name, ErrExists)
		}
		return nil
	})
}
