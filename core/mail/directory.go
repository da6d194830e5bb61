package mail

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
	"granary/core/rt"
)

// Directory is the bucket that has the addresses of all users. Their own buckets are Directory-ID.
const Directory = "mail"

const addressPartition = "address"

// address is a row of the directory.
type address struct {
	Bucket   string `cbor:"1,keyasint"`
	Alias    bool   `cbor:"2,keyasint,omitempty"`
	Removing bool   `cbor:"3,keyasint,omitempty"` // RemoveUser has begun
}

type cachedAddress struct {
	bucket string
	until  time.Duration
}

// User is what the operator of the store can know of a user.
type User struct {
	Address   string
	Aliases   []string
	Bucket    string
	Quota     int64    // bytes; 0: none
	Passwords []string // their names; Recovery is that of the recovery key
	Created   time.Time
}

// canonical returns an address in lower case. Errors: ErrInvalid.
func canonical(text string) (string, error) {
	name, domain, _ := strings.Cut(text, "@")
	if name == "" || domain == "" || strings.Contains(domain, "@") || len(text) > 254 ||
		!utf8.ValidString(text) || strings.ContainsAny(text, `<>",;`) ||
		strings.ContainsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }) {
		return "", fmt.Errorf("%w address %.100q: want name@domain", ErrInvalid, text)
	}
	return strings.ToLower(text), nil
}

// readAddress returns the row of an address. Errors: ErrNoUser, but not if the directory is missing: that
// would bounce the mail of all users.
func (s *server) readAddress(ctx context.Context, text string) (a address, err error) {
	name, err := canonical(text)
	if err != nil {
		return a, fmt.Errorf("%w: %w", ErrNoUser, err)
	}
	found, err := s.bucket(Directory).search(ctx, single(addressPartition, name))
	if err == nil {
		a, err = load[address](valueOf(found[0]...), kindAddress)
	}
	if noBucket(err) {
		err = fmt.Errorf("mail has no users yet: %w", err)
	} else if err == nil && a.Bucket == "" {
		err = fmt.Errorf("%w: %s", ErrNoUser, name)
	}
	return a, err
}

// setAddress changes the row of an address atomically. A row without a bucket is none.
func (s *server) setAddress(ctx context.Context, name string, change func(*address) error) error {
	s.lock.Lock()
	delete(s.addresses, name)
	s.lock.Unlock()
	return s.bucket(Directory).update(ctx, addressPartition, name, func(old []byte) ([]byte, error) {
		a, err := load[address](old, kindAddress)
		if err == nil {
			err = change(&a)
		}
		if err != nil || a.Bucket == "" {
			return nil, err
		}
		return codec.Seal(kindAddress, 1, a)
	})
}

// addAddress writes the row of a new address. Errors: ErrExists.
func (s *server) addAddress(ctx context.Context, name string, row address) error {
	return s.setAddress(ctx, name, func(a *address) error {
		if a.Bucket != "" {
			return fmt.Errorf("address %s %w", name, ErrExists)
		}
		*a = row
		return nil
	})
}

// find returns the user of an address or alias. It may not have read the profile yet. Errors: ErrNoUser.
func (s *server) find(ctx context.Context, text string) (*user, error) {
	if s.config.Bucket != "" {
		return s.user(s.config.Bucket), nil
	}
	name := strings.ToLower(text)
	s.lock.Lock()
	cached := s.addresses[name]
	s.lock.Unlock()
	if s.env.Now() < cached.until {
		return s.user(cached.bucket), nil
	}
	until := s.env.Now() + cacheFor
	a, err := s.readAddress(ctx, name)
	if err == nil && a.Removing {
		err = fmt.Errorf("%w: %s is being removed", ErrNoUser, name)
	}
	if err != nil {
		return nil, err
	}
	s.lock.Lock()
	s.addresses[name] = cachedAddress{a.Bucket, until}
	s.lock.Unlock()
	return s.user(a.Bucket), nil
}

// AddUser creates a user with a bucket, and returns the recovery key, which works like a password. The user
// has the mailboxes INBOX, Archive, Drafts, Junk, Sent and Trash. Errors: ErrExists, ErrInvalid.
func (s *Store) AddUser(ctx context.Context, text, password string, quota int64) (string, error) {
	name, err := canonical(text)
	if err != nil {
		return "", err
	}
	if _, err := s.readAddress(ctx, name); err == nil {
		return "", fmt.Errorf("address %s %w", name, ErrExists)
	} else if !errors.Is(err, ErrNoUser) && !noBucket(err) {
		return "", err
	}
	u := s.user(Directory + "-" + hex.EncodeToString(s.env.Secret(8)))
	p := &profile{Address: name, Quota: quota, Created: s.env.Wall().Unix(), Salt: s.env.Secret(16)}
	recovery, err := u.newRoot(ctx, p, password, nil)
	if err != nil {
		return "", err
	}
	for _, b := range []*bucket{s.bucket(Directory), u.bucket} {
		if err := b.s3.CreateBucket(ctx); err != nil && !hasCode(err, "BucketAlreadyOwnedByYou") {
			return "", err
		}
	}
	err = u.update(ctx, accountPartition, profileKey, func([]byte) ([]byte, error) {
		return codec.Seal(kindProfile, 1, p)
	})
	if err == nil {
		err = s.addAddress(ctx, name, address{Bucket: u.name})
	}
	if errors.Is(err, ErrExists) {
		err = errors.Join(err, u.destroy(ctx))
	}
	return recovery, err
}

// allAddresses returns the rows of the directory by address.
func (s *server) allAddresses(ctx context.Context) (map[string]address, error) {
	found, err := s.bucket(Directory).search(ctx, client.Search{PK: addressPartition})
	if noBucket(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	rows := map[string]address{}
	for _, item := range found[0] {
		if rows[item.SortKey], err = load[address](valueOf(item), kindAddress); err != nil {
			return nil, fmt.Errorf("address %s: %w", item.SortKey, err)
		}
	}
	return rows, nil
}

// Users lists the users by address. One whose removal has not ended has no passwords.
func (s *Store) Users(ctx context.Context) (users []User, err error) {
	rows, err := s.allAddresses(ctx)
	if err != nil {
		return nil, err
	}
	aliases := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		if a := rows[name]; a.Alias {
			aliases[a.Bucket] = append(aliases[a.Bucket], name)
		} else {
			users = append(users, User{Address: name, Bucket: a.Bucket})
		}
	}
	return users, rt.Each(ctx, s.env, "mail users", parallel, len(users),
		func(ctx context.Context, i int) error {
			u := &users[i]
			if u.Aliases = aliases[u.Bucket]; rows[u.Address].Removing {
				return nil
			}
			p, err := s.user(u.Bucket).readProfile(ctx)
			if err == nil {
				u.Quota, u.Created, u.Passwords = p.Quota, time.Unix(p.Created, 0).UTC(),
					slices.Sorted(maps.Keys(p.Passwords))
			}
			return err
		})
}

// RemoveUser deletes a user with aliases, mail and bucket. It can be repeated after a failure.
//
// Errors: ErrNoUser; ErrInvalid for an alias.
func (s *Store) RemoveUser(ctx context.Context, text string) error {
	row, err := s.readAddress(ctx, text)
	if err != nil {
		return err
	} else if row.Alias {
		return fmt.Errorf("%w: %s is an alias, not a user", ErrInvalid, text)
	}
	rows, err := s.allAddresses(ctx)
	// change sets the rows that still name the bucket.
	change := func(to address) {
		for _, name := range slices.Sorted(maps.Keys(rows)) {
			if err == nil && rows[name].Bucket == row.Bucket {
				err = s.setAddress(ctx, name, func(a *address) error {
					if a.Bucket == row.Bucket {
						a.Bucket, a.Removing = to.Bucket, to.Removing
					}
					return nil
				})
			}
		}
	}
	if change(address{Bucket: row.Bucket, Removing: true}); err == nil {
		err = s.user(row.Bucket).destroy(ctx)
	}
	change(address{})
	return err
}

// AddAlias gives a user another address. Errors: ErrNoUser, ErrExists, ErrInvalid.
func (s *Store) AddAlias(ctx context.Context, text, alias string) error {
	name, err := canonical(alias)
	if err != nil {
		return err
	}
	u, err := s.find(ctx, text)
	if err != nil {
		return err
	}
	return s.addAddress(ctx, name, address{Bucket: u.name, Alias: true})
}

// RemoveAlias takes an address from a user. Errors: ErrNoUser, ErrInvalid if it is no alias.
func (s *Store) RemoveAlias(ctx context.Context, alias string) error {
	if _, err := s.readAddress(ctx, alias); err != nil {
		return err
	}
	return s.setAddress(ctx, strings.ToLower(alias), func(a *address) error {
		if a.Bucket != "" && !a.Alias {
			return fmt.Errorf("%w: %s is a user, not an alias", ErrInvalid, alias)
		}
		*a = address{}
		return nil
	})
}

// SetQuota sets how many bytes of mail a user may have; 0: any number. Errors: ErrNoUser.
func (s *Store) SetQuota(ctx context.Context, text string, quota int64) error {
	u, err := s.find(ctx, text)
	if err != nil {
		return err
	}
	return u.changeProfile(ctx, func(p *profile) error {
		p.Quota = quota
		return nil
	})
}
