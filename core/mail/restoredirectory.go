package mail

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/api/k2v/client"
	"granary/core/rt"
)

// savedDirectory holds the addresses in a snapshot of the directory.
type savedDirectory struct {
	entries map[string]addressEntry // by address
	aliases map[string][]string     // by bucket, sorted
	users   []TransferResult        // sorted by address, except those being removed
}

func decodeSavedDirectory(f *archiveFile) (savedDirectory, error) {
	d := savedDirectory{entries: map[string]addressEntry{}, aliases: map[string][]string{}}
	for _, e := range f.items { // sorted by key
		if e.PK != addressPartition {
			continue
		}
		a, err := decodeUnencrypted[addressEntry](e.Values[0], kindAddress)
		d.entries[e.SK] = a
		switch {
		case err != nil:
			return savedDirectory{}, fmt.Errorf("address %s: %w", e.SK, err)
		case a.Removing || a.Bucket == "":
		case a.Alias:
			for _, b := range a.buckets() {
				d.aliases[b] = append(d.aliases[b], e.SK)
			}
		case !isBucketName(a.Bucket):
			return savedDirectory{}, fmt.Errorf("the directory entry of %s is %w", e.SK, ErrDamaged)
		default:
			d.users = append(d.users, TransferResult{Address: e.SK, Bucket: a.Bucket})
		}
	}
	return d, nil
}

// restoreDirectory adds the addresses and aliases of the users that the store lacks. It returns the selected
// users of the snapshot, and for each whether the account is to be restored next. The directory comes first
// because mail to an address that it lacks would bounce.
func (d *directory) restoreDirectory(ctx context.Context, archive Archive, o RestoreOptions) (users []TransferResult,
	lacksAccount []bool, err error) {
	f, _, err := readSnapshot(ctx, archive, DirectoryBucket, o.At)
	if err != nil {
		return nil, nil, err
	}

	saved, err := decodeSavedDirectory(f)
	if err != nil {
		return nil, nil, err
	}
	users = saved.users

	others := slices.DeleteFunc(f.items, func(e client.Entry) bool { return e.PK == addressPartition })
	if o.Address != "" {
		name := NormalizeAddress(o.Address)
		others, users = nil, slices.DeleteFunc(users, func(r TransferResult) bool { return r.Address != name })
		if len(users) == 0 {
			return nil, nil, fmt.Errorf("%w: the snapshot does not include %s", ErrNoUser, o.Address)
		}
	}

	if err := d.addDirectoryItems(ctx, others); err != nil {
		return nil, nil, err
	}
	current, err := d.allAddresses(ctx)
	if err != nil {
		return nil, nil, err
	}

	lacksAccount = make([]bool, len(users))
	err = rt.Each(ctx, d.env, "mail addresses", transferConcurrency, len(users),
		func(ctx context.Context, i int) (err error) {
			lacksAccount[i], err = d.restoreAddresses(ctx, saved, current, &users[i])
			users[i].addProblem(err)
			return nil
		})
	return users, lacksAccount, err
}

// addDirectoryItems creates the directory's bucket and those of the items that it lacks.
func (d *directory) addDirectoryItems(ctx context.Context, items []client.Entry) error {
	directory := d.newBucket(DirectoryBucket)
	if err := directory.ensureBucket(ctx); err != nil {
		return err
	}
	return d.transferEach(ctx, len(items), func(ctx context.Context, i int) error {
		return directory.updateItem(ctx, items[i].PK, items[i].SK, func(old []byte) ([]byte, error) {
			if old != nil {
				return old, nil
			}
			return items[i].Values[0], nil
		})
	})
}

// restoreAddresses adds the address and aliases of the user r, unless both address and account exist. It
// reports whether the account is to be restored next.
//
// The aliases precede the write that completes the user, so that a repeated restore does not skip them. That
// write is the profile, or the address if the account exists.
func (d *directory) restoreAddresses(ctx context.Context, saved savedDirectory, current map[string]addressEntry,
	r *TransferResult) (lacksAccount bool, err error) {
	listed := current[r.Address].Bucket != ""
	if listed && !current[r.Address].isAddressOf(r.Bucket) {
		return false, errAddressTaken
	}

	var p profile
	err = d.retryTransfer(ctx, func() (err error) {
		p, _, err = d.newBucket(r.Bucket).readStoredProfile(ctx)
		lacksAccount = errors.Is(err, ErrNoUser) || isNoSuchBucket(err)
		if lacksAccount {
			return nil
		}
		return err
	})
	switch {
	case err != nil:
		return false, err
	case lacksAccount:
		if err = d.restoreAddress(ctx, saved, r); err == nil {
			err = d.restoreAliases(ctx, saved, r)
		}
		return err == nil, err
	case p.Address != r.Address:
		return false, fmt.Errorf("the bucket %s now holds the account of %.100q", r.Bucket, p.Address)
	case listed:
		for _, name := range saved.aliases[r.Bucket] {
			if !slices.Contains(current[name].buckets(), r.Bucket) {
				r.Notes = append(r.Notes, "the alias "+name+" was not restored, because the account exists")
			}
		}
		return false, nil
	}

	if err = d.restoreAliases(ctx, saved, r); err == nil {
		err = d.restoreAddress(ctx, saved, r)
	}
	if err == nil {
		r.Notes = append(r.Notes, fmt.Sprintf("the address was restored, but the mail was not rolled back, "+
			"because the bucket %s still holds the account", r.Bucket))
	}
	return false, err
}

var errAddressTaken = fmt.Errorf("the address %w in this store: remove it first", ErrExists)

// isAddressOf reports whether a is the primary address of the user with that bucket, and is not being removed.
func (a addressEntry) isAddressOf(bucket string) bool {
	return a.Bucket == bucket && !a.Alias && !a.Removing
}

// restoreAddress adds the primary address of the user r, unless the user has it. Errors: ErrExists.
func (d *directory) restoreAddress(ctx context.Context, saved savedDirectory, r *TransferResult) error {
	var added, taken bool
	err := d.retryTransfer(ctx, func() error {
		return d.updateAddress(ctx, r.Address, func(a *addressEntry) error {
			if a.Bucket == "" {
				*a, added = saved.entries[r.Address], true
			}
			taken = !a.isAddressOf(r.Bucket)
			return nil
		})
	})
	if err == nil && taken {
		return errAddressTaken
	}
	r.AddressRestored = added && err == nil
	return err
}

// restoreAliases adds the user r to the aliases that the snapshot lists for them, and reports in r those that
// they cannot rejoin.
func (d *directory) restoreAliases(ctx context.Context, saved savedDirectory, r *TransferResult) error {
	for _, name := range saved.aliases[r.Bucket] {
		var refusal error
		err := d.retryTransfer(ctx, func() error {
			return d.updateAddress(ctx, name, func(a *addressEntry) error {
				refusal = a.rejoin(r.Bucket, saved.entries[name].buckets())
				return nil
			})
		})
		if err != nil {
			return fmt.Errorf("alias %s: %w", name, err)
		} else if refusal != nil {
			r.addProblem(fmt.Errorf("the alias %s was not restored: %w", name, refusal))
		}
	}
	return nil
}

// rejoin adds a user to an alias whose users were once former, or leaves it unchanged and returns the reason.
// An alias that has none of its former users has been given to others, whose mail the user must not receive.
func (a *addressEntry) rejoin(bucket string, former []string) error {
	switch {
	case a.isFreeForAlias():
		*a = addressEntry{Bucket: bucket, Alias: true}
	case !a.Alias:
		return errors.New("it is now the address of a user")
	case slices.Contains(a.buckets(), bucket):
	case !slices.ContainsFunc(a.buckets(), func(b string) bool { return slices.Contains(former, b) }):
		return errors.New("it now belongs to other users")
	case len(a.buckets()) >= aliasUsersMax:
		return fmt.Errorf("an alias can have at most %d users", aliasUsersMax)
	default:
		a.Others = append(a.Others, bucket)
	}
	return nil
}
