package mail

import (
	"cmp"
	"context"
	"crypto/cipher"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/core/rt"
)

// Account gives a logged-in user access to their mail. All sessions of one user on one server share the same
// Account. It is safe for concurrent use.
type Account struct {
	*user
	address string
	created int64
	hashKey []byte
	// treeMutex serializes this server's changes to the mailbox tree, so that their conditional writes do not
	// conflict with each other.
	treeMutex *rt.Mutex

	// The remaining fields are guarded by server.lock.
	sessions         int
	lastLogout       time.Duration          // when the last session ended
	passwords        map[string]cipher.AEAD // ciphers of the accepted passwords, by keyed hash
	roots            []byte                 // root keys of keySize bytes each, newest first
	wrappedKeys      map[string][]byte      // content keys fetched but not yet unwrapped
	ciphers          map[keyID]cipher.AEAD
	tree             *mailboxTree  // see cacheTree
	treeExpiry       time.Duration // until then, only a newer version replaces tree
	mailboxes        map[MailboxID]*Mailbox
	copiedSinceCheck int           // messages copied since the last full count
	usageStale       bool          // the mailbox sizes changed after the usage row was written
	nextGC           time.Duration // when to check next whether garbage collection is due
}

func newAccount(u *user, p *profile) *Account {
	return &Account{
		user:        u,
		address:     p.Address,
		created:     p.Created,
		hashKey:     u.env.Secret(keySize),
		passwords:   map[string]cipher.AEAD{},
		wrappedKeys: map[string][]byte{},
		ciphers:     map[keyID]cipher.AEAD{},
		mailboxes:   map[MailboxID]*Mailbox{},
		usageStale:  true,
		treeMutex:   rt.NewMutex(u.env),
	}
}

// Close ends a session. Call it once for each successful Login.
func (a *Account) Close() {
	a.lock.Lock()
	defer a.lock.Unlock()
	a.sessions--
	a.lastActive, a.lastLogout = a.env.Now(), a.env.Now()
}

// Address returns the user's primary email address.
func (a *Account) Address() string { return a.address }

// errStaleMailboxID means that the cached mailbox tree mapped a name to the wrong mailbox.
var errStaleMailboxID = errors.New("the name now refers to a different mailbox")

// withMailbox resolves a mailbox name and calls use with the mailbox's ID. To save a round trip, it first
// takes the ID from the cached tree. use must therefore call confirm before it modifies anything, and return
// confirm's error. If the cached ID was stale, use is called again with the current ID.
func (a *Account) withMailbox(ctx context.Context, name string,
	use func(id MailboxID, confirm func(context.Context) error) error) (info MailboxInfo, err error) {
	name = NormalizeName(name)
	a.lock.Lock()
	guess, guessErr := a.tree.lookupMailbox(name)
	a.lock.Unlock()

	confirm := func(ctx context.Context) error {
		t, err := a.readTree(ctx)
		if err == nil {
			info, err = t.lookupMailbox(name)
		}
		if err == nil && info.ID != guess.ID {
			err = errStaleMailboxID
		}
		return err
	}

	if guessErr == nil {
		err = use(guess.ID, confirm)
	} else {
		err = confirm(ctx)
	}
	if errors.Is(err, errStaleMailboxID) {
		err = use(info.ID, noop)
	}
	return info, err
}

// mailboxByID returns the in-memory Mailbox for id, creating it if necessary. Its state may not be loaded
// yet.
func (a *Account) mailboxByID(id MailboxID) *Mailbox {
	a.lock.Lock()
	defer a.lock.Unlock()
	m := a.mailboxes[id]
	if m == nil {
		m = newMailbox(a, id)
		a.mailboxes[id] = m
	}
	m.lastUsed = a.env.Now()
	return m
}

// loadedMailboxes returns the account's in-memory mailboxes, ordered by ID.
func (a *Account) loadedMailboxes() (boxes []*Mailbox) {
	a.lock.Lock()
	defer a.lock.Unlock()
	for _, id := range slices.Sorted(maps.Keys(a.mailboxes)) {
		boxes = append(boxes, a.mailboxes[id])
	}
	return boxes
}

// OpenMailbox opens the named mailbox. Its View includes every write acknowledged before the call, and tracks the
// changes made by all servers until Close.
//
// Errors: ErrNoMailbox. Cost: one round trip, or two if the mailbox is not in memory.
func (a *Account) OpenMailbox(ctx context.Context, name string) (m *Mailbox, info MailboxInfo, err error) {
	info, err = a.withMailbox(ctx, name, func(id MailboxID, confirm func(context.Context) error) error {
		m = a.mailboxByID(id)
		waitConfirm := a.runAsync(ctx, confirm)
		_, err := m.Sync(ctx)
		if confirmErr := waitConfirm(); confirmErr != nil {
			return confirmErr
		}
		return err
	})
	if err != nil {
		return nil, info, err
	}
	m.addSession()
	return m, info, nil
}

// SyncMailboxes returns an up-to-date view of each of the given mailboxes, as returned by Mailboxes. It reads them
// concurrently.
func (a *Account) SyncMailboxes(ctx context.Context, boxes []MailboxInfo) ([]*View, error) {
	views := make([]*View, len(boxes))
	return views, rt.Each(ctx, a.env, "mail status", requestConcurrency, len(boxes), func(ctx context.Context, i int) (
		err error) {
		views[i], err = a.mailboxByID(boxes[i].ID).Sync(ctx)
		return err
	})
}

// ListWithViews returns all mailbox names, and up-to-date views of the mailboxes that pick selects. While it
// reads the tree, it prefetches the mailboxes that pick selects from the cached tree.
//
// Cost: the same as SyncMailboxes, plus one round trip if the current tree adds to the selection.
func (a *Account) ListWithViews(ctx context.Context, pick func([]MailboxInfo) []MailboxInfo) ([]MailboxInfo,
	map[MailboxID]*View, error) {
	views := map[MailboxID]*View{}
	read := func(ctx context.Context, names []MailboxInfo) error {
		boxes := slices.DeleteFunc(pick(slices.Clone(names)), func(i MailboxInfo) bool {
			return i.ID == 0 || views[i.ID] != nil
		})
		fresh, err := a.SyncMailboxes(ctx, boxes)
		for i, box := range boxes {
			views[box.ID] = fresh[i]
		}
		return err
	}

	a.lock.Lock()
	cached := a.tree.Names
	a.lock.Unlock()
	waitPrefetch := a.runAsync(ctx, func(ctx context.Context) error { return read(ctx, cached) })
	names, err := a.Mailboxes(ctx)
	_ = waitPrefetch()
	if err == nil { // a failed prefetch is retried if the mailbox still exists
		err = read(ctx, names)
	}
	return names, views, err
}

// MessageToAppend is a message to be appended to a mailbox.
type MessageToAppend struct {
	Bytes []byte
	Flags Flags
	Date  time.Time // internal date, with its time zone; zero means now
}

// Append adds messages to the named mailbox and returns their UIDs in ascending order. An open Mailbox shows
// them no later than its next Sync. Keywords that exceed a limit are dropped.
//
// One claim adds about 2,000 messages atomically, or fewer if they have long keywords. If a later claim fails, Append
// removes the messages of the earlier ones, and returns their UIDs only if that fails too.
//
// Errors: ErrNoMailbox, ErrTooBig, ErrQuota, ErrLimit. Cost: five round trips for each claim, and one more if a
// different server appended the previous message.
func (a *Account) Append(ctx context.Context, name string, list ...MessageToAppend) (info MailboxInfo, uids []UID,
	err error) {
	info, err = a.withMailbox(ctx, name, func(id MailboxID, confirm func(context.Context) error) (err error) {
		if err := a.checkMailboxLimit(ctx, id, len(list)); err != nil {
			return cmp.Or(confirm(ctx), err)
		}
		list := slices.Clone(list)
		LimitKeywords(a.cachedKeywords(id), list)
		uids, err = a.appendMessages(ctx, id, list, confirm)
		if err != nil && a.revertAddition(ctx, id, uids, AddFlags) == nil {
			uids = nil
		}
		return err
	})
	return info, uids, err
}

// revertAddition removes the messages that a failed call has added to a mailbox. op is as for removeMessages.
func (a *Account) revertAddition(ctx context.Context, id MailboxID, uids []UID, op FlagOp) error {
	if len(uids) == 0 {
		return nil
	}
	m := a.mailboxByID(id)
	if _, err := m.Sync(ctx); err != nil {
		return err
	}
	_, err := m.removeMessages(ctx, UIDSetOf(uids), op)
	return err
}

// checkMailboxLimit returns ErrLimit if n more messages would exceed Config.MailboxMax. It skips reading the
// mailbox when the highest known UID already shows that the messages fit.
func (a *Account) checkMailboxLimit(ctx context.Context, id MailboxID, n int) error {
	appender := a.appenderFor(id)
	a.lock.Lock()
	top := appender.highestUID
	a.lock.Unlock()
	if int(top)+n <= a.config.MailboxMax {
		return nil
	}
	v, err := a.mailboxByID(id).Sync(ctx)
	if err == nil && v.Messages.Len()+n > a.config.MailboxMax {
		err = fmt.Errorf("%w: a mailbox can hold at most %d messages", ErrLimit, a.config.MailboxMax)
	}
	return err
}

// Copy adds messages from an open mailbox to the named mailbox. The copies share the originals' blobs, so no
// content is transferred.
//
// Errors: ErrNoMessage, and the errors of Append.
func (a *Account) Copy(ctx context.Context, name string, list []Message) (MailboxInfo, []UID, error) {
	size := int64(0)
	for _, m := range list {
		size += int64(m.Size)
	}
	if err := a.checkQuota(ctx, size); err != nil {
		return MailboxInfo{}, nil, err
	}
	info, uids, err := a.copyMessages(ctx, name, list)
	if err == nil {
		a.addUsage(size)
	}
	return info, uids, err
}

// Move copies messages to the named mailbox and then expunges them from the source. Unlike Copy, it does not
// check the quota.
func (a *Account) Move(ctx context.Context, from *Mailbox, name string, list []Message) (MailboxInfo, []UID, error) {
	info, uids, err := a.copyMessages(ctx, name, list)
	if err == nil {
		_, err = from.removeMessages(ctx, uidsOf(list), RemoveFlags)
	}
	return info, uids, err
}

func (a *Account) copyMessages(ctx context.Context, name string, list []Message) (info MailboxInfo, uids []UID,
	err error) {
	sources, err := a.checkBlobsRetained(ctx, list)
	if err != nil {
		return info, nil, err
	}
	if err := a.checkCopyLimit(ctx, len(list)); err != nil {
		return info, nil, err
	}
	info, err = a.withMailbox(ctx, name, func(id MailboxID, confirm func(context.Context) error) error {
		if err := a.checkMailboxLimit(ctx, id, len(list)); err != nil {
			return cmp.Or(confirm(ctx), err)
		}
		uids, err = a.appenderFor(id).addEntries(ctx, entriesOf(list), confirm)
		if err != nil && a.revertAddition(ctx, id, uids, RemoveFlags) == nil {
			uids = nil
		}
		return err
	})
	if err == nil {
		err = a.confirmCopies(ctx, sources, list, info.ID, uids)
	}
	return info, uids, err
}

// checkCopyLimit returns ErrLimit if n more copies would bring the account above twice Config.MailboxMax
// messages, including expunged messages. Every copy uses server memory, and a short command can create many.
// A full count reads all mailboxes, so it runs only after 1% of the limit has been copied.
func (a *Account) checkCopyLimit(ctx context.Context, n int) error {
	limit := 2 * a.config.MailboxMax
	a.lock.Lock()
	a.copiedSinceCheck += n
	due := a.copiedSinceCheck > limit/100
	a.lock.Unlock()

	if !due {
		return nil
	}
	a.syncAllMailboxes(ctx) // an unreadable mailbox uses no memory, so errors are ignored
	for _, m := range a.loadedMailboxes() {
		if v := m.View(); v != nil {
			n += v.Messages.Len() + v.expunged.Len()
		}
	}

	if n > limit {
		return fmt.Errorf("%w: copying is limited to %d messages per account, including expunged messages", ErrLimit,
			limit)
	}

	a.lock.Lock()
	defer a.lock.Unlock()
	a.copiedSinceCheck = 0
	return nil
}

// checkBlobsRetained verifies that garbage collection cannot delete the messages' blobs before they are
// copied. Each message must be present in a recent view, or have been expunged within Config.KeepDeleted. It returns
// the mailboxes that have any of the messages.
//
// Errors: ErrNoMessage.
func (a *Account) checkBlobsRetained(ctx context.Context, list []Message) (sources []MailboxID, _ error) {
	missing := slices.Clone(list)
	var expunged []Message
	for _, m := range a.loadedMailboxes() {
		v := m.View()
		if v == nil || !slices.ContainsFunc(list, func(msg Message) bool { return v.retainsMessage(msg, 0) }) {
			continue
		}
		v, err := m.recentView(ctx)
		if err != nil {
			return nil, err
		}
		sources = append(sources, m.id)
		for _, msg := range missing {
			if _, live := v.Messages.Find(msg.UID); !live && v.retainsMessage(msg, 0) {
				expunged = append(expunged, msg)
			}
		}
		since := stampAt(a.env.Wall().Add(-a.config.KeepDeleted))
		missing = slices.DeleteFunc(missing, func(msg Message) bool { return v.retainsMessage(msg, since) })
	}
	if len(missing) > 0 {
		return nil, fmt.Errorf("%w: UID %d was expunged", ErrNoMessage, missing[0].UID)
	}
	return sources, a.checkNotPurged(ctx, expunged)
}

// checkStillListed retires the account if its address has left the directory. The profile does not show that while
// a removal is unfinished, nor for an attached user.
//
// Errors: errRetired.
func (a *Account) checkStillListed(ctx context.Context) error {
	if a.config.Bucket != "" {
		return nil
	}
	entry, err := a.directory.readAddress(ctx, a.address)
	if err != nil && !errors.Is(err, ErrNoUser) {
		return err
	}
	if entry.isAddressOf(a.bucket.name) {
		return err
	}
	a.lock.Lock()
	defer a.lock.Unlock()
	a.retire()
	return errRetired
}

// runMaintenance reloads the profile and the mailbox tree, which other servers may have changed, and evicts
// idle mailboxes. It also starts garbage collection and recomputes the usage when these are due.
func (a *Account) runMaintenance(ctx context.Context) error {
	// Either check can end sessions, so the failure of one must not prevent the other.
	err := errors.Join(a.refreshProfile(ctx), a.checkStillListed(ctx))
	if errors.Is(err, errUserRemoved) || errors.Is(err, errRetired) {
		return nil
	} else if err != nil {
		return err
	}

	_, formatErr := a.upgradeFormat(ctx)
	_, err = a.readTree(ctx)
	err = errors.Join(err, formatErr)
	for _, m := range a.loadedMailboxes() {
		err = errors.Join(err, m.evictIfIdle(ctx))
	}

	a.lock.Lock()
	count, sweep := a.usageStale && a.profile.Quota > 0, a.env.Now() >= a.nextGC
	if sweep {
		a.nextGC = a.env.Now() + gcTimeout
	}
	a.lock.Unlock()

	if sweep {
		a.runInBackground("sweep", a.collectGarbageIfDue)
	}
	if count {
		_, _, usageErr := a.Usage(ctx)
		err = errors.Join(err, usageErr)
	}
	return err
}
