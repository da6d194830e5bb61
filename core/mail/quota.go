package mail

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
)

// usageTTL is how long a server trusts its cached usage, provided that it is within the quota.
const usageTTL = 10 * time.Minute

// usageRow is the stored, unencrypted size of an account. A server without the user's keys estimates the
// current usage by adding the sizes of the INBOX claims from InboxNext onward, and likewise for the other
// mailboxes that receive mail.
type usageRow struct {
	Bytes     int64             `cbor:"1,keyasint"`
	InboxNext UID               `cbor:"2,keyasint"`
	Next      map[MailboxID]UID `cbor:"3,keyasint,omitempty"` // UIDNEXT of the other mailboxes
}

// Usage returns the total size of all messages and the quota, in bytes. A zero quota means unlimited. It
// reads every mailbox.
func (a *Account) Usage(ctx context.Context) (used, quota int64, err error) {
	// Clear the flag before reading the mailboxes, so that a change during the count sets it again.
	a.lock.Lock()
	a.usageStale, quota = false, a.profile.Quota
	a.lock.Unlock()
	defer func() {
		a.lock.Lock()
		defer a.lock.Unlock()
		a.usageStale = a.usageStale || err != nil
		if err == nil {
			a.usage, a.usageExpiry = used, a.env.Now()+usageTTL
		}
	}()

	if _, err := a.recentProfile(ctx); err != nil { // checks the format, since the usage is stored below
		return 0, 0, err
	}
	found, err := a.bucket.readBatch(ctx, itemSearch(accountPartition, usageKey))
	if err != nil {
		return 0, 0, err
	}

	boxes, views, err := a.syncAllMailboxes(ctx)
	if err != nil {
		return 0, 0, err
	}

	row := usageRow{Next: map[MailboxID]UID{}}
	for i, v := range views {
		row.Bytes += v.Bytes
		if boxes[i].ID == inboxID {
			row.InboxNext = v.UIDNext
		} else {
			row.Next[boxes[i].ID] = v.UIDNext
		}
	}

	value, err := codec.Seal(kindUsage, 1, row)
	if err == nil && quota > 0 && string(value) != string(firstLiveValue(found[0]...)) {
		_, err = a.bucket.insertItem(ctx, accountPartition, usageKey, causalityTokenOf(found[0]), value)
	}
	return row.Bytes, quota, err
}

// syncAllMailboxes returns all of the account's mailboxes, with an up-to-date view of each.
func (a *Account) syncAllMailboxes(ctx context.Context) ([]MailboxInfo, []*View, error) {
	t, err := a.readTree(ctx)
	if err != nil {
		return nil, nil, err
	}
	views, err := a.SyncMailboxes(ctx, t.existingMailboxes())
	return t.existingMailboxes(), views, err
}

// readUsage returns the total size of the user's messages. The result is exact if the user is logged in, and
// otherwise estimated from the usageRow. The estimate is also used if a mailbox is unreadable, for example
// with keys from before a root key rotation, because that must not block delivery.
func (u *user) readUsage(ctx context.Context) (int64, error) {
	u.lock.Lock()
	a := u.account
	u.lock.Unlock()
	if a != nil {
		if used, _, err := a.Usage(ctx); err == nil {
			return used, nil
		}
	}

	found, err := u.bucket.readBatch(ctx, itemSearch(accountPartition, usageKey), itemSearch(accountPartition, treeKey))
	if err != nil {
		return 0, err
	}

	stored, err := decodeUnencrypted[usageRow](firstLiveValue(found[0]...), kindUsage)
	if err == nil {
		claimsFrom := func(id MailboxID, next UID) client.Search {
			return client.Search{PK: mailboxPartition(id), Prefix: claimPrefix, Start: claimKey(next, "")}
		}
		searches := []client.Search{claimsFrom(inboxID, stored.InboxNext)}
		for _, id := range decodeFilingTable(firstLiveValue(found[1]...)).destinations() {
			searches = append(searches, claimsFrom(id, stored.Next[id]))
		}
		found, err = u.bucket.readBatch(ctx, searches...)
	}
	if err != nil {
		return 0, err
	}

	for _, item := range slices.Concat(found...) {
		r, err := decodeRow(item)
		if err != nil {
			return 0, err
		}
		stored.Bytes += r.Bytes
	}

	u.lock.Lock()
	defer u.lock.Unlock()
	u.usage, u.usageExpiry = stored.Bytes, u.env.Now()+usageTTL
	return stored.Bytes, nil
}

// checkQuota returns ErrQuota if storing more bytes would exceed the user's quota. It always recomputes the
// usage before rejecting, but may accept based on a cached value that misses recent additions by other
// servers.
func (u *user) checkQuota(ctx context.Context, more int64) error {
	p, err := u.recentProfile(ctx)
	if err != nil {
		return err
	}
	if p.Quota == 0 {
		return nil
	}
	u.lock.Lock()
	used, until := u.usage, u.usageExpiry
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
	u.usage += bytes
	if u.account != nil {
		u.account.usageStale = true
	}
}
