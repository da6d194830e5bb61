package mail

import (
	"context"
	"fmt"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
)

// usageFor is how long a server believes the usage, as long as that leaves room.
const usageFor = 10 * time.Minute

// usage is the row by which a server without the user's keys knows how full the account is. It adds the
// sizes of the later rows of INBOX.
type usage struct {
	Bytes     int64 `cbor:"1,keyasint"`
	InboxNext UID   `cbor:"2,keyasint"`
}

// Usage returns the bytes of all messages, and the quota; 0: none. It reads all mailboxes.
func (a *Account) Usage(ctx context.Context) (used, quota int64, err error) {
	a.lock.Lock()
	a.recount, quota = false, a.profile.Quota
	a.lock.Unlock()
	defer func() {
		a.lock.Lock()
		defer a.lock.Unlock()
		if a.recount = a.recount || err != nil; err == nil {
			a.usage, a.usageUntil = used, a.env.Now()+usageFor
		}
	}()
	found, err := a.search(ctx, single(accountPartition, usageKey))
	if err != nil {
		return 0, 0, err
	}
	boxes, views, err := a.readAll(ctx)
	if err != nil {
		return 0, 0, err
	}
	var row usage
	for i, v := range views {
		if row.Bytes += v.Bytes; boxes[i].ID == inboxID {
			row.InboxNext = v.UIDNext
		}
	}
	value, err := codec.Seal(kindUsage, 1, row)
	if err == nil && quota > 0 && string(value) != string(valueOf(found[0]...)) {
		_, err = a.insert(ctx, accountPartition, usageKey, tokenOf(found[0]), value)
	}
	return row.Bytes, quota, err
}

// readAll returns all mailboxes, with a fresh view of each.
func (a *Account) readAll(ctx context.Context) ([]Info, []*View, error) {
	t, err := a.readTree(ctx)
	if err != nil {
		return nil, nil, err
	}
	views, err := a.Status(ctx, t.mailboxes())
	return t.mailboxes(), views, err
}

// readUsage returns the bytes of all messages: exactly if the user is logged in, else by the row. That also
// serves if a mailbox cannot be read, such as by keys from before a Rekey: it must not hold up new mail.
func (u *user) readUsage(ctx context.Context) (int64, error) {
	u.lock.Lock()
	a := u.account
	u.lock.Unlock()
	if a != nil {
		if used, _, err := a.Usage(ctx); err == nil {
			return used, nil
		}
	}
	found, err := u.search(ctx, single(accountPartition, usageKey))
	if err != nil {
		return 0, err
	}
	stored, err := load[usage](valueOf(found[0]...), kindUsage)
	if err == nil {
		found, err = u.search(ctx, client.Search{PK: partitionOf(inboxID), Prefix: claimPrefix,
			Start: claimKey(stored.InboxNext, "")})
	}
	if err != nil {
		return 0, err
	}
	for _, item := range found[0] {
		r, err := decodeRow(item)
		if err != nil {
			return 0, err
		}
		stored.Bytes += r.Bytes
	}
	u.lock.Lock()
	defer u.lock.Unlock()
	u.usage, u.usageUntil = stored.Bytes, u.env.Now()+usageFor
	return stored.Bytes, nil
}

// checkQuota returns ErrQuota if the user has no room for more bytes. It refuses only by a fresh count. It
// may miss what other servers have added in the last minutes.
func (u *user) checkQuota(ctx context.Context, more int64) error {
	p, err := u.recentProfile(ctx)
	if err != nil || p.Quota == 0 {
		return err
	}
	u.lock.Lock()
	used, until := u.usage, u.usageUntil
	u.lock.Unlock()
	if u.env.Now() >= until || used+more > p.Quota {
		if used, err = u.readUsage(ctx); err != nil {
			return err
		}
	}
	if used+more > p.Quota {
		return fmt.Errorf("%w: %d of %d bytes are used", ErrQuota, used, p.Quota)
	}
	return nil
}

func (u *user) addUsage(bytes int64) {
	u.lock.Lock()
	defer u.lock.Unlock()
	if u.usage += bytes; u.account != nil {
		u.account.recount = true
	}
}
