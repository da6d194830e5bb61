package mail

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
	"granary/core/rt"
)

// The K2V partition that holds a user's account-level items, and their sort keys.
const (
	accountPartition = "account"
	profileKey       = "user"
	treeKey          = "tree"
	usageKey         = "usage"
	lastGCKey        = "last-gc"
	purgedKey        = "purged"
)

// profile is a user's stored account record. A cached profile is immutable.
type profile struct {
	Address   string            `cbor:"1,keyasint"`
	Created   int64             `cbor:"2,keyasint"` // Unix seconds
	Quota     int64             `cbor:"3,keyasint,omitempty"`
	Public    []byte            `cbor:"4,keyasint"` // public key of the newest root key
	Salt      []byte            `cbor:"5,keyasint"` // shared by all passwords, so a login derives only one key
	Passwords map[string][]byte `cbor:"6,keyasint"` // by password name: the encrypted root keys, newest first
	Vacation  Vacation          `cbor:"7,keyasint,omitempty"`
	Format    accountFormat     `cbor:"8,keyasint"`

	// Generation is 0 until the account is restored or promoted, and then about the Unix time of that event.
	Generation int64 `cbor:"20,keyasint,omitempty"`
	// MailboxIDs bounds the mailbox IDs above mailboxIDBlock, so that a backup finds them without the tree.
	MailboxIDs MailboxID `cbor:"21,keyasint,omitempty"`
}

// user is a server's state for one user's bucket that needs no password. It can add encrypted mail but cannot
// decrypt any.
type user struct {
	*server
	bucket   *bucketClient
	keyMutex *rt.Mutex
	ownKey   *contentKey // written under both keyMutex and server.lock

	// The remaining fields are guarded by server.lock.
	profile       *profile
	profileExpiry time.Duration
	usage         int64 // estimated size of all messages, in bytes
	usageExpiry   time.Duration
	filing        *filingTable // the last one read; nil before the first
	appenders     map[MailboxID]*appender
	account       *Account // nil while the user is not logged in
	lastActive    time.Duration
	firstProfile  *profile // identifies the account and its generation; see checkGeneration
	retired       bool     // see retire
}

func (s *server) userByBucket(name string) *user {
	s.lock.Lock()
	defer s.lock.Unlock()
	u := s.users[name]
	if u == nil {
		u = &user{
			server:    s,
			bucket:    s.newBucket(name),
			keyMutex:  rt.NewMutex(s.env),
			appenders: map[MailboxID]*appender{},
		}
		s.users[name] = u
	}
	u.lastActive = s.env.Now()
	return u
}

// errUserRemoved means that the user's bucket has no profile. The address may since have been assigned to a
// new user.
var errUserRemoved = errors.New("the user was recently removed; try again in a minute")

// readProfile reads the user's profile from the store and caches it. The same request checks that the store still
// has this server's content key.
//
// Errors: errUserRemoved, errRetired.
func (u *user) readProfile(ctx context.Context) (*profile, error) {
	p, _, err := u.readProfileWith(ctx)
	return p, err
}

// readProfileWith is like readProfile, but adds further searches to the request and returns their results.
func (u *user) readProfileWith(ctx context.Context, more ...client.Search) (*profile, [][]client.Item, error) {
	u.lock.Lock()
	key := u.ownKey
	u.lock.Unlock()
	searches := append([]client.Search{itemSearch(accountPartition, profileKey)}, more...)
	if key != nil {
		searches = append(searches, itemSearch(keysPartition, key.id.String()))
	}

	found, err := u.bucket.readBatch(ctx, searches...)
	if isNoSuchBucket(err) {
		_, err = u.cacheProfile(nil)
	}
	if err != nil {
		return nil, nil, err
	}

	p, err := u.cacheProfile(firstLiveValue(found[0]...))
	if err == nil && key != nil && firstLiveValue(found[1+len(more)]...) == nil {
		return nil, nil, u.handleLostKey(ctx, key, p)
	}
	return p, found[1 : 1+len(more)], err
}

// cacheProfile decodes and caches the stored profile. Errors: errUserRemoved if value is nil.
func (u *user) cacheProfile(value []byte) (*profile, error) {
	p, err := decodeProfile(value)
	if err != nil {
		return nil, err
	}
	u.lock.Lock()
	defer u.lock.Unlock()
	if value != nil {
		if err := u.checkGeneration(&p); err != nil {
			return nil, err
		}
	}
	u.profile, u.profileExpiry = &p, u.env.Now()+cacheTTL
	if value == nil {
		u.profileExpiry = 0
		return nil, errUserRemoved
	}
	return &p, nil
}

// recentProfile returns the cached profile, rereading it if it is older than cacheTTL.
func (u *user) recentProfile(ctx context.Context) (*profile, error) {
	u.lock.Lock()
	p, until := u.profile, u.profileExpiry
	u.lock.Unlock()
	if u.env.Now() < until {
		return p, nil
	}
	return u.readProfile(ctx)
}

// updateProfile atomically modifies the user's profile.
func (u *user) updateProfile(ctx context.Context, change func(*profile) error) error {
	var value []byte
	err := u.bucket.updateItem(ctx, accountPartition, profileKey, func(old []byte) ([]byte, error) {
		p, err := decodeProfile(old)
		if old == nil {
			return nil, errUserRemoved
		} else if err == nil {
			err = change(&p)
		}
		if err == nil {
			value, err = codec.Seal(kindProfile, 1, p)
		}
		return value, err
	})
	if err == nil {
		_, err = u.cacheProfile(value)
	}
	return err
}

// destroyBucket deletes the user's bucket and its contents. The K2V index is eventually consistent, so
// emptying the bucket may take several passes.
func (u *user) destroyBucket(ctx context.Context) error {
	return u.retryOnConflict(ctx, func(attempt int) error {
		err := u.emptyBucket(ctx)
		if err == nil {
			err = u.bucket.s3.DeleteBucket(ctx)
		}
		if hasErrorCode(err, "BucketNotEmpty") && u.env.Sleep(ctx, time.Second) == nil {
			return errConflict
		} else if isNoSuchBucket(err) {
			return nil
		}
		return err
	})
}

// emptyBucket deletes the profile, every K2V partition listed in the index, and all objects.
func (u *user) emptyBucket(ctx context.Context) error {
	partitions, err := u.bucket.k2v.ListPartitionKeys(ctx)
	if err != nil {
		return err
	}
	partitions = slices.Insert(partitions, 0, accountPartition)
	err = rt.Each(ctx, u.env, "mail removal", 16, len(partitions), func(ctx context.Context, i int) error {
		_, err := u.bucket.k2v.DeleteBatch(ctx, []client.DeleteRange{{PK: partitions[i]}})
		return err
	})
	if err != nil {
		return err
	}
	return u.bucket.eachObjectOlderThan(ctx, "", u.env.Wall().Add(clockSkewMax), u.bucket.deleteObject)
}
