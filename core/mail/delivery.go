package mail

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"
	"strings"

	"granary/core/mail/mime"
	"granary/core/rt"
)

// Recipient can deliver mail to the users behind one address, but cannot read any.
type Recipient struct {
	address  string
	users    []*user // several for a shared alias
	catchAll bool    // the address matched only *@domain
}

// Recipient looks up the users who receive mail for an address. It tries the address itself, name@domain for
// a subaddress name+detail@domain, and the catch-all alias *@domain.
//
// Errors: ErrNoUser, ErrQuota.
func (s *Store) Recipient(ctx context.Context, address string) (*Recipient, error) {
	r := &Recipient{address: address}
	var err error
	r.users, err = s.directory.findUsersBySubaddress(ctx, address)
	if _, domain, ok := strings.Cut(address, "@"); ok && errors.Is(err, ErrNoUser) && s.config.Bucket == "" {
		r.users, err = s.directory.findUsers(ctx, catchAllPrefix+domain)
		r.catchAll = true
	}
	if err == nil {
		err = r.checkQuota(ctx, 1)
	}
	if err != nil {
		return nil, err
	}

	for _, u := range r.users {
		u.appenderFor(inboxID).startWorker() // prefetch the highest UID while the message is being received
		if _, err := u.cachedFilingTable(ctx); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// checkQuota returns ErrQuota if no user has room for more bytes. One full mailbox must not hold back the
// mail of a shared alias, because there is only one reply for all of its users.
func (r *Recipient) checkQuota(ctx context.Context, more int64) error {
	var full []error
	for _, u := range r.users {
		if err := u.checkQuota(ctx, more); errors.Is(err, ErrQuota) {
			full = append(full, err)
		} else if err != nil {
			return err
		}
	}
	if len(full) == len(r.users) {
		return full[0]
	}
	return nil
}

// Deliver adds a message, unmodified, to exactly one mailbox of each user, as chosen by that user's rules.
//
// Errors: ErrTooBig, ErrQuota; see SMTPReply.
func (r *Recipient) Deliver(ctx context.Context, message []byte) error {
	copies := userCopies{}
	copies.addUsers(r)
	return r.deliverCopies(ctx, message, copies)
}

// DeliverAll delivers the message of one SMTP transaction to its recipients. A user whom several recipients
// name gets only the copy for the first of them, and its result counts for the others too.
//
// message returns the copy for to[i], and report receives the result for to[i], as from Deliver. At most
// concurrency recipients are in progress at a time.
func (s *Store) DeliverAll(ctx context.Context, to []*Recipient, concurrency int, message func(i int) []byte,
	report func(i int, err error)) error {
	copies := userCopies{}
	var disjoint, overlapping []int
	for i, r := range to {
		if copies.addUsers(r) {
			disjoint = append(disjoint, i)
		} else {
			overlapping = append(overlapping, i)
		}
	}

	deliver := func(indexes []int, concurrency int) error {
		return rt.Each(ctx, s.env, "deliver", concurrency, len(indexes), func(ctx context.Context, k int) error {
			i := indexes[k]
			report(i, to[i].deliverCopies(ctx, message(i), copies))
			return nil
		})
	}
	return cmp.Or(deliver(disjoint, concurrency), deliver(overlapping, 1))
}

// userCopies holds the state of each user's copy of one message, by bucket. Concurrent tasks may use it for
// different users.
type userCopies map[string]*userCopy

type userCopy struct {
	attempted bool
	err       error // the result of the attempt
}

// addUsers adds the users of a recipient, and reports whether all of them are new.
func (c userCopies) addUsers(r *Recipient) bool {
	before := len(c)
	for _, u := range r.users {
		c[u.bucket.name] = &userCopy{}
	}
	return len(c) == before+len(r.users)
}

// deliverOnce returns the result of deliver, which it calls only the first time for a user.
func (c userCopies) deliverOnce(u *user, deliver func() error) error {
	state := c[u.bucket.name]
	if !state.attempted {
		state.attempted, state.err = true, deliver()
	}
	return state.err
}

// deliverCopies delivers a message to the recipient's users, except those who have been attempted already.
func (r *Recipient) deliverCopies(ctx context.Context, message []byte, copies userCopies) error {
	// An attempted user has passed the checks, and must not fail them now because of that very copy.
	if !slices.ContainsFunc(r.users, func(u *user) bool { return copies[u.bucket.name].attempted }) {
		if err := checkMessageSize(message, r.users[0].config.MessageMax+AddedHeaderMax); err != nil {
			return err
		}
		if err := r.checkQuota(ctx, int64(len(message))); err != nil {
			return err
		}
	}
	if len(r.users) == 1 {
		u := r.users[0]
		return copies.deliverOnce(u, func() error { return u.fileMessage(ctx, message) })
	}
	return r.deliverShared(ctx, message, copies)
}

// deliverShared delivers a message to several users. If that fails for some, the sender retries for all, so
// the others get a receipt that makes them skip the retries.
func (r *Recipient) deliverShared(ctx context.Context, message []byte, copies userCopies) error {
	id, results := deliveryID(message), make([]error, len(r.users))
	err := rt.Each(ctx, r.users[0].env, "mail alias", 4, len(r.users), func(ctx context.Context, i int) error {
		u := r.users[i]
		results[i] = copies.deliverOnce(u, func() error {
			delivered, err := u.hasReceipt(ctx, id)
			u.env.Sometimes("mail retry skipped for a user of an alias", delivered)
			if err == nil && !delivered {
				err = u.fileMessage(ctx, message)
			}
			return err
		})
		return nil
	})
	if err != nil {
		return err
	}
	if cmp.Or(results...) == nil {
		return nil
	}

	for i, u := range r.users {
		if results[i] == nil {
			u.logFailure("record a delivery", u.writeReceipt(ctx, id))
		}
	}
	return cmp.Or(results...)
}

// deliveryID identifies a message across the sender's retries. It omits the first Received field, in which
// the receiving server records the time of each attempt.
func deliveryID(message []byte) string {
	offset, skip := 0, 0
	for f := range mime.Fields(message) {
		if f.HasName("Received") {
			skip = len(f.Raw)
			break
		}
		offset += len(f.Raw)
	}
	h := sha256.New()
	h.Write(message[:offset])
	h.Write(message[offset+skip:])
	return deliveryReceiptPrefix + hex.EncodeToString(h.Sum(nil))
}

// fileMessage adds a message to the mailbox that the user's rules choose. To save a round trip, it starts
// with the cached filing table, and reads the current one while it uploads the message. If that chooses
// another mailbox, nothing has been added yet and it starts again.
func (u *user) fileMessage(ctx context.Context, message []byte) error {
	f, err := u.cachedFilingTable(ctx)
	if err != nil {
		return err
	}

	list, guess := []MessageToAppend{{Bytes: message}}, f.chooseMailbox(message)
	current := guess
	_, err = u.storeMessages(ctx, guess, list, func(ctx context.Context) error {
		f, err := u.readFilingTable(ctx)
		if err != nil {
			return err
		}
		current = f.chooseMailbox(message)
		if current != guess {
			return errStaleMailboxID
		}
		return nil
	})
	if errors.Is(err, errStaleMailboxID) {
		u.env.Sometimes("mail filed again under newer rules", true)
		_, err = u.storeMessages(ctx, current, list, noop)
	}
	return err
}

// OwnsAddress reports whether the user may send from address, which must be the user's primary address or
// one of its aliases. A catch-all alias grants no address.
func (a *Account) OwnsAddress(ctx context.Context, address string) (bool, error) {
	users, err := a.directory.findUsersBySubaddress(ctx, address)
	if errors.Is(err, ErrNoUser) || isCatchAll(address) {
		return false, nil
	}
	return slices.ContainsFunc(users, func(u *user) bool { return u.bucket.name == a.bucket.name }), err
}
