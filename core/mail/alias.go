package mail

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

const (
	// catchAllPrefix starts the alias that receives mail for all otherwise unknown addresses of a domain.
	catchAllPrefix = "*@"
	aliasUsersMax  = 32
)

func isCatchAll(address string) bool { return strings.HasPrefix(address, catchAllPrefix) }

// buckets returns the buckets of the users who receive mail for the address.
func (a addressEntry) buckets() []string { return append([]string{a.Bucket}, a.Others...) }

// isFreeForAlias reports whether the address can become an alias. Versions 0.1 and 0.2 marked the aliases of a
// user as Removing, and an interrupted removal could leave them behind without the user.
func (a addressEntry) isFreeForAlias() bool { return a.Bucket == "" || (a.Alias && a.Removing) }

// removeBucket removes one user from an alias. The entry becomes absent with its last user.
func (a *addressEntry) removeBucket(name string) {
	rest := slices.DeleteFunc(a.buckets(), func(b string) bool { return b == name })
	a.Bucket, a.Others = "", nil
	if len(rest) > 0 {
		a.Bucket, a.Others = rest[0], rest[1:]
	}
}

// AddAlias makes a user receive the mail for another address. Several users may share an alias, and each gets
// a copy. The alias *@domain is a catch-all.
//
// Errors: ErrNoUser, ErrExists, ErrInvalid, ErrLimit.
func (s *Store) AddAlias(ctx context.Context, text, alias string) error {
	name, err := canonicalAddress(alias)
	if err != nil {
		return err
	}

	u, err := s.directory.findUser(ctx, text)
	if err != nil {
		return err
	}

	err = s.directory.updateAddress(ctx, name, func(a *addressEntry) error {
		switch {
		case a.isFreeForAlias():
			*a = addressEntry{Bucket: u.bucket.name, Alias: true}
		case !a.Alias || slices.Contains(a.buckets(), u.bucket.name):
			return fmt.Errorf("address %s %w", name, ErrExists)
		case len(a.buckets()) >= aliasUsersMax:
			return fmt.Errorf("%w: an alias can have at most %d users", ErrLimit, aliasUsersMax)
		default:
			a.Others = append(a.Others, u.bucket.name)
		}
		return nil
	})
	if err != nil {
		return err
	}

	// A removal marks the user and then reads the aliases. This wrote the alias and now reads the user, so at least
	// one of them sees the other. A user who stayed in the alias would defer all of its mail.
	entries, err := s.directory.allAddresses(ctx)
	if err != nil {
		return err
	}
	for _, address := range slices.Sorted(maps.Keys(entries)) {
		if entries[address].isAddressOf(u.bucket.name) {
			return nil
		}
	}
	if err := s.directory.removeFromAliases(ctx, u.bucket.name); err != nil {
		return err
	}
	return fmt.Errorf("%w: %s has been removed", ErrNoUser, text)
}

// RemoveAlias removes a user from an alias, and deletes the alias with its last user.
//
// Errors: ErrNoUser, or ErrInvalid if the user has no such alias.
func (s *Store) RemoveAlias(ctx context.Context, text, alias string) error {
	name, err := canonicalAddress(alias)
	if err != nil {
		return err
	}
	u, err := s.directory.findUser(ctx, text)
	if err != nil {
		return err
	}
	return s.directory.updateAddress(ctx, name, func(a *addressEntry) error {
		if !a.Alias || !slices.Contains(a.buckets(), u.bucket.name) {
			return fmt.Errorf("%w: %s is not an alias of %s", ErrInvalid, alias, text)
		}
		a.removeBucket(u.bucket.name)
		return nil
	})
}

// removeFromAliases removes the user with the given bucket from all aliases.
func (d *directory) removeFromAliases(ctx context.Context, bucket string) error {
	entries, err := d.allAddresses(ctx)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if a := entries[name]; !a.Alias || !slices.Contains(a.buckets(), bucket) {
			continue
		}
		err := d.updateAddress(ctx, name, func(a *addressEntry) error {
			if a.Alias {
				a.removeBucket(bucket)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
