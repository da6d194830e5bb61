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
	"granary/core/mail/mime"
	"granary/core/rt"
)

// AccessKeyID is the ID of the access key that owns the mail server's buckets.
const AccessKeyID = "granary-mail"

// DirectoryBucket is the bucket that maps every email address to its user's bucket. A user's bucket is named
// DirectoryBucket + "-" + a random ID.
const DirectoryBucket = "mail"

const addressPartition = "address"

// addressEntry is the directory's value for one email address.
type addressEntry struct {
	Bucket   string   `cbor:"1,keyasint"`
	Alias    bool     `cbor:"2,keyasint,omitempty"`
	Removing bool     `cbor:"3,keyasint,omitempty"`  // RemoveUser has started but not finished
	Others   []string `cbor:"4,keyasint,omitempty"`  // buckets of the further users of a shared alias
	Attached bool     `cbor:"20,keyasint,omitempty"` // the bucket belongs to the user; see AttachUser
}

type cachedAddress struct {
	buckets []string
	until   time.Duration
}

// User is the unencrypted information about a mail user, which is visible to the operator.
type User struct {
	Address   string    `json:"address"`
	Aliases   []string  `json:"aliases,omitempty"`
	Bucket    string    `json:"bucket"`
	Quota     int64     `json:"quota,omitempty"` // in bytes; 0 means unlimited
	Passwords []string  `json:"passwords"`       // password names; RecoveryPassword is the recovery key
	Created   time.Time `json:"created"`
}

// NormalizeAddress returns the form in which the directory stores an email address: in lower case, and with
// an internationalized domain in ASCII.
func NormalizeAddress(address string) string { return mime.NormalizeAddress(address) }

// canonicalAddress validates and normalizes an email address. Errors: ErrInvalid.
func canonicalAddress(text string) (string, error) {
	name, domain, _ := strings.Cut(text, "@")
	if name == "" || domain == "" || strings.Contains(domain, "@") || len(text) > 254 ||
		!utf8.ValidString(text) || strings.ContainsAny(text, `<>",;`) ||
		strings.ContainsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }) {
		return "", fmt.Errorf("%w address %.100q: expected name@domain", ErrInvalid, text)
	}
	text = NormalizeAddress(text)
	_, domain, _ = strings.Cut(text, "@")
	if !mime.IsASCII(domain) {
		return "", fmt.Errorf("%w address %.100q: the domain is not a valid internationalized name", ErrInvalid, text)
	}
	return text, nil
}

// directory maps email addresses to users, through the bucket DirectoryBucket.
type directory struct {
	*server
	addresses map[string]cachedAddress // recent look-ups; guarded by server.lock
}

// readAddress returns the directory entry of an email address.
//
// Errors: ErrNoUser. A missing directory bucket is reported as a different error, because ErrNoUser would
// bounce the mail of all users.
func (d *directory) readAddress(ctx context.Context, text string) (a addressEntry, err error) {
	name, err := canonicalAddress(text)
	if err != nil {
		return a, fmt.Errorf("%w: %w", ErrNoUser, err)
	}
	a, _, err = readUnencrypted[addressEntry](ctx, d.newBucket(DirectoryBucket), addressPartition, name, kindAddress)
	if isNoSuchBucket(err) {
		err = fmt.Errorf("mail has no users yet: %w", err)
	} else if err == nil && a.Bucket == "" {
		err = fmt.Errorf("%w: %s", ErrNoUser, name)
	}
	return a, err
}

// updateAddress atomically modifies the directory entry of an address. An entry with an empty Bucket stands
// for an absent entry.
func (d *directory) updateAddress(ctx context.Context, name string, change func(*addressEntry) error) error {
	d.lock.Lock()
	delete(d.addresses, name)
	d.lock.Unlock()
	return d.newBucket(DirectoryBucket).updateItem(ctx, addressPartition, name, func(old []byte) ([]byte, error) {
		a, err := decodeUnencrypted[addressEntry](old, kindAddress)
		if err == nil {
			err = change(&a)
		}
		if err != nil {
			return nil, err
		}
		if a.Bucket == "" {
			return nil, nil
		}
		return codec.Seal(kindAddress, 1, a)
	})
}

// addAddress creates the directory entry of a new address. Errors: ErrExists.
func (d *directory) addAddress(ctx context.Context, name string, row addressEntry) error {
	return d.updateAddress(ctx, name, func(a *addressEntry) error {
		if a.Bucket != "" {
			return fmt.Errorf("address %s %w", name, ErrExists)
		}
		*a = row
		return nil
	})
}

// findUser returns the user who owns an address or alias. The user's profile may not be loaded yet.
//
// Errors: ErrNoUser, also for a shared alias or a catch-all, which identify no single user.
func (d *directory) findUser(ctx context.Context, text string) (*user, error) {
	users, err := d.findUsers(ctx, text)
	if err != nil {
		return nil, err
	} else if len(users) > 1 || isCatchAll(text) {
		return nil, fmt.Errorf("%w: %s is a shared alias or a catch-all", ErrNoUser, text)
	}
	return users[0], nil
}

// findUsers returns the users who have an address or alias, of which there is at least one.
//
// Errors: ErrNoUser.
func (d *directory) findUsers(ctx context.Context, text string) ([]*user, error) {
	if d.config.Bucket != "" {
		return d.usersByBucket(d.config.Bucket), nil
	}
	name := NormalizeAddress(text)
	d.lock.Lock()
	cached := d.addresses[name]
	d.lock.Unlock()

	if d.env.Now() < cached.until {
		return d.usersByBucket(cached.buckets...), nil
	}
	until := d.env.Now() + cacheTTL
	a, err := d.readAddress(ctx, name)
	if err == nil && a.Removing {
		err = fmt.Errorf("%w: %s is being removed", ErrNoUser, name)
	}
	if err != nil {
		return nil, err
	}

	d.lock.Lock()
	d.addresses[name] = cachedAddress{a.buckets(), until}
	d.lock.Unlock()
	return d.usersByBucket(a.buckets()...), nil
}

func (d *directory) usersByBucket(names ...string) (users []*user) {
	for _, name := range names {
		users = append(users, d.userByBucket(name))
	}
	return users
}

// AddUser creates a user and their bucket, and returns the recovery key, which works like a password. The
// user starts with the mailboxes INBOX, Archive, Drafts, Junk, Sent and Trash.
//
// Errors: ErrExists, ErrInvalid.
func (s *Store) AddUser(ctx context.Context, text, password string, quota int64) (string, error) {
	name, err := canonicalAddress(text)
	if err != nil {
		return "", err
	}
	if isCatchAll(name) {
		return "", fmt.Errorf("%w address %s: a catch-all must be the alias of a user", ErrInvalid, name)
	}
	if _, err := s.directory.readAddress(ctx, name); err == nil {
		return "", fmt.Errorf("address %s %w", name, ErrExists)
	} else if !errors.Is(err, ErrNoUser) && !isNoSuchBucket(err) {
		return "", err
	}

	u := s.userByBucket(DirectoryBucket + "-" + hex.EncodeToString(s.env.Secret(8)))
	p := &profile{
		Format:  s.clusterFormat(),
		Address: name,
		Quota:   quota,
		Created: s.env.Wall().Unix(),
		Salt:    s.env.Secret(16),
	}
	recovery, err := u.generateRootKey(ctx, p, password, nil)
	if err != nil {
		return "", err
	}

	for _, b := range []*bucketClient{s.newBucket(DirectoryBucket), u.bucket} {
		if err := b.s3.CreateBucket(ctx); err != nil && !hasErrorCode(err, "BucketAlreadyOwnedByYou") {
			return "", err
		}
	}

	err = u.bucket.updateItem(ctx, accountPartition, profileKey, func([]byte) ([]byte, error) {
		return codec.Seal(kindProfile, 1, p)
	})
	if err == nil {
		err = s.directory.addAddress(ctx, name, addressEntry{Bucket: u.bucket.name})
	}
	if errors.Is(err, ErrExists) {
		err = errors.Join(err, u.destroyBucket(ctx))
	}
	return recovery, err
}

// allAddresses returns all directory entries, keyed by email address.
func (d *directory) allAddresses(ctx context.Context) (map[string]addressEntry, error) {
	found, err := d.newBucket(DirectoryBucket).readBatch(ctx, client.Search{PK: addressPartition})
	if isNoSuchBucket(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	rows := map[string]addressEntry{}
	for _, item := range found[0] {
		if rows[item.SortKey], err = decodeUnencrypted[addressEntry](firstLiveValue(item), kindAddress); err != nil {
			return nil, fmt.Errorf("address %s: %w", item.SortKey, err)
		}
	}
	return rows, nil
}

// Users returns all users, sorted by address. A user is listed without passwords while being removed or
// restored, and after deleting an attached bucket or revoking the access to it.
func (s *Store) Users(ctx context.Context) (users []User, err error) {
	rows, err := s.directory.allAddresses(ctx)
	if err != nil {
		return nil, err
	}

	aliases := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		if a := rows[name]; a.Alias {
			for _, b := range a.buckets() {
				aliases[b] = append(aliases[b], name)
			}
		} else {
			users = append(users, User{Address: name, Bucket: a.Bucket})
		}
	}

	return users, rt.Each(ctx, s.env, "mail users", requestConcurrency, len(users),
		func(ctx context.Context, i int) error {
			u := &users[i]
			u.Aliases = aliases[u.Bucket]
			if rows[u.Address].Removing {
				return nil
			}
			p, err := s.userByBucket(u.Bucket).readProfile(ctx)
			if err == nil {
				u.Quota = p.Quota
				u.Created = time.Unix(p.Created, 0).UTC()
				u.Passwords = slices.Sorted(maps.Keys(p.Passwords))
			} else if errors.Is(err, errUserRemoved) || hasErrorCode(err, "AccessDenied") {
				return nil
			}
			return err
		})
}

// RemoveUser deletes a user together with their aliases, mail and bucket. It is safe to retry after a
// failure. The bucket of an attached user is kept.
//
// Errors: ErrNoUser, or ErrInvalid if the address is an alias.
func (s *Store) RemoveUser(ctx context.Context, text string) error {
	row, err := s.directory.readAddress(ctx, text)
	if err != nil {
		return err
	} else if row.Alias {
		return fmt.Errorf("%w: %s is an alias, not a user", ErrInvalid, text)
	}

	// The user's own entry is marked first and deleted last, because a retry finds everything else through it.
	name := NormalizeAddress(text)
	setEntry := func(to addressEntry) error {
		return s.directory.updateAddress(ctx, name, func(a *addressEntry) error {
			if a.Bucket == row.Bucket {
				*a = to
			}
			return nil
		})
	}

	row.Removing = true
	if err := setEntry(row); err != nil {
		return err
	}
	if err := s.directory.removeFromAliases(ctx, row.Bucket); err != nil {
		return err
	}
	if !row.Attached {
		if err := s.userByBucket(row.Bucket).destroyBucket(ctx); err != nil {
			return err
		}
	}
	return setEntry(addressEntry{})
}

// SetQuota sets a user's storage quota in bytes. Zero means unlimited. Errors: ErrNoUser.
func (s *Store) SetQuota(ctx context.Context, text string, quota int64) error {
	u, err := s.directory.findUser(ctx, text)
	if err != nil {
		return err
	}
	return u.updateProfile(ctx, func(p *profile) error {
		p.Quota = quota
		return nil
	})
}

// findUsersBySubaddress is like findUsers but also accepts a subaddress of the form name+detail@domain (RFC 5233).
func (d *directory) findUsersBySubaddress(ctx context.Context, address string) ([]*user, error) {
	u, err := d.findUsers(ctx, address)
	name, domain, _ := strings.Cut(address, "@")
	name, _, detail := strings.Cut(name, "+")
	if detail && errors.Is(err, ErrNoUser) {
		return d.findUsers(ctx, name+"@"+domain)
	} else if err != nil || d.config.Bucket == "" {
		return u, err
	}
	p, err := u[0].recentProfile(ctx)
	if err == nil && p.Address != NormalizeAddress(address) &&
		p.Address != NormalizeAddress(name+"@"+domain) {
		err = fmt.Errorf("%w: %.100q; this server serves only %s", ErrNoUser, address, p.Address)
	}
	return u, err
}
