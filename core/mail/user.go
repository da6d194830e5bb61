package mail

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
	"granary/core/rt"
)

// The partition of a user's own rows, and their keys.
const (
	accountPartition = "account"
	profileKey       = "user"
	treeKey          = "tree"
	usageKey         = "usage"
	sweptKey         = "swept"
)

// profile is the row of a user. It never changes in memory.
type profile struct {
	Address   string            `cbor:"1,keyasint"`
	Created   int64             `cbor:"2,keyasint"` // Unix seconds
	Quota     int64             `cbor:"3,keyasint,omitempty"`
	Public    []byte            `cbor:"4,keyasint"` // of the newest root
	Salt      []byte            `cbor:"5,keyasint"` // of all passwords, so that a login stretches once
	Passwords map[string][]byte `cbor:"6,keyasint"` // by name: all roots, newest first, encrypted
}

// user is a bucket of mail as a server knows it without a password. It can write, and read nothing.
type user struct {
	*bucket
	keyMutex *rt.Mutex // guards ownKey
	ownKey   *contentKey

	// The server's lock guards the rest.
	profile      *profile
	profileUntil time.Duration
	usage        int64 // bytes, estimated
	usageUntil   time.Duration
	appenders    map[MailboxID]*appender
	account      *Account // nil while nobody is logged in
	used         time.Duration
}

func (s *server) user(name string) *user {
	s.lock.Lock()
	defer s.lock.Unlock()
	u := s.users[name]
	if u == nil {
		u = &user{bucket: s.bucket(name), keyMutex: rt.NewMutex(s.env), appenders: map[MailboxID]*appender{}}
		s.users[name] = u
	}
	u.used = s.env.Now()
	return u
}

// errRemoved means that a user's bucket has no profile. The address may belong to a new user by now.
var errRemoved = errors.New("the user was removed a moment ago; try again in a minute")

// readProfile reads the profile from the store. Errors: errRemoved.
func (u *user) readProfile(ctx context.Context) (*profile, error) {
	found, err := u.search(ctx, single(accountPartition, profileKey))
	if noBucket(err) {
		return u.setProfile(nil)
	} else if err != nil {
		return nil, err
	}
	return u.setProfile(valueOf(found[0]...))
}

// setProfile notes the present value of the profile. Errors: errRemoved.
func (u *user) setProfile(value []byte) (*profile, error) {
	p, err := load[profile](value, kindProfile)
	if err != nil {
		return nil, err
	}
	u.lock.Lock()
	defer u.lock.Unlock()
	if u.profile, u.profileUntil = &p, u.env.Now()+cacheFor; value == nil {
		u.profileUntil = 0
		return nil, errRemoved
	}
	return &p, nil
}

// recentProfile returns a profile that was read at most cacheFor ago.
func (u *user) recentProfile(ctx context.Context) (*profile, error) {
	u.lock.Lock()
	p, until := u.profile, u.profileUntil
	u.lock.Unlock()
	if u.env.Now() < until {
		return p, nil
	}
	return u.readProfile(ctx)
}

// changeProfile changes the profile atomically.
func (u *user) changeProfile(ctx context.Context, change func(*profile) error) error {
	var value []byte
	err := u.update(ctx, accountPartition, profileKey, func(old []byte) ([]byte, error) {
		p, err := load[profile](old, kindProfile)
		if old == nil {
			return nil, errRemoved
		} else if err == nil {
			err = change(&p)
		}
		if err == nil {
			value, err = codec.Seal(kindProfile, 1, p)
		}
		return value, err
	})
	if err == nil {
		_, err = u.setProfile(value)
	}
	return err
}

// destroy deletes the bucket with all that is in it. The index of K2V lags, so it may take several passes.
func (u *user) destroy(ctx context.Context) error {
	return u.retry(ctx, func(attempt int) error {
		err := u.empty(ctx)
		if err == nil {
			err = u.s3.DeleteBucket(ctx)
		}
		if hasCode(err, "BucketNotEmpty") && u.env.Sleep(ctx, time.Second) == nil {
			return errCollision
		} else if noBucket(err) {
			return nil
		}
		return err
	})
}

// empty deletes the profile, the partitions that the index lists, and all objects.
func (u *user) empty(ctx context.Context) error {
	list := []client.Deletion{{PK: accountPartition}}
	for start, more := "", true; more; {
		index, err := u.k2v.ReadIndex(ctx, client.Search{Start: start})
		if err != nil {
			return err
		}
		for _, p := range index.Partitions {
			list = append(list, client.Deletion{PK: p.PK})
		}
		start, more = index.NextStart, index.More
	}
	err := rt.Each(ctx, u.env, "mail removal", 16, len(list), func(ctx context.Context, i int) error {
		_, err := u.k2v.DeleteBatch(ctx, list[i:i+1])
		return err
	})
	if err != nil {
		return err
	}
	return u.eachObject(ctx, "", u.env.Wall().Add(skewMax), u.deleteObject)
}

// Recipient can add mail to a user's INBOX, and read none.
type Recipient struct{ user *user }

// Recipient finds the user of an address or alias; name+anything@domain is name@domain, unless it is an
// address itself. Errors: ErrNoUser, ErrQuota.
func (s *Store) Recipient(ctx context.Context, address string) (*Recipient, error) {
	u, err := s.findDetailed(ctx, address)
	if err == nil {
		err = u.checkQuota(ctx, 1)
	}
	if err != nil {
		return nil, err
	}
	u.appender(inboxID).wake() // it reads the greatest UID while the message is on its way
	return &Recipient{u}, nil
}

// findDetailed is find for an address that may have a detail behind a + (RFC 5233).
func (s *server) findDetailed(ctx context.Context, address string) (*user, error) {
	u, err := s.find(ctx, address)
	name, domain, _ := strings.Cut(address, "@")
	name, _, detail := strings.Cut(name, "+")
	if detail && errors.Is(err, ErrNoUser) {
		return s.find(ctx, name+"@"+domain)
	} else if err != nil || s.config.Bucket == "" {
		return u, err
	}
	p, err := u.recentProfile(ctx)
	if err == nil && !strings.EqualFold(p.Address, address) &&
		!strings.EqualFold(p.Address, name+"@"+domain) {
		err = fmt.Errorf("%w: %.100q; this server has only %s", ErrNoUser, address, p.Address)
	}
	return u, err
}

// Deliver adds a message, byte for byte, to INBOX. Errors: ErrTooBig, ErrQuota; see Reply.
func (r *Recipient) Deliver(ctx context.Context, message []byte) error {
	_, err := r.user.append(ctx, inboxID, []NewMessage{{Bytes: message}}, nothing)
	return err
}
