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

// Account is the mail of a user who is logged in. All sessions of a user at a server get the same pointer.
// Safe for concurrent use.
type Account struct {
	*user
	address string
	created int64
	hashKey []byte
	// treeMutex lets the sessions of a server change the tree in turn, so that they do not collide.
	treeMutex *rt.Mutex

	// The server's lock guards the rest.
	sessions     int
	closed       time.Duration          // when a session last ended
	passwords    map[string]cipher.AEAD // of those that have logged in, by their hash
	roots        []byte                 // keySize bytes each, the newest first
	wrapped      map[string][]byte      // content keys that were read, and not used yet
	ciphers      map[keyID]cipher.AEAD
	tree         *tree // the newest that was read
	boxes        map[MailboxID]*Mailbox
	summaries    map[BlobID]*Summary
	summaryBytes int
	copied       int           // messages since checkCopies counted all
	recount      bool          // messages came or went since the usage was stored
	nextSweep    time.Duration // when to ask whether a sweep is due
}

func newAccount(u *user, p *profile) *Account {
	return &Account{user: u, address: p.Address, created: p.Created, hashKey: u.env.Secret(keySize),
		passwords: map[string]cipher.AEAD{}, wrapped: map[string][]byte{}, ciphers: map[keyID]cipher.AEAD{},
		boxes: map[MailboxID]*Mailbox{}, summaries: map[BlobID]*Summary{}, recount: true,
		treeMutex: rt.NewMutex(u.env)}
}

// Close ends what one Login began.
func (a *Account) Close() {
	a.lock.Lock()
	defer a.lock.Unlock()
	a.sessions--
	a.used, a.closed = a.env.Now(), a.env.Now()
}

// Address returns the user's main address.
func (a *Account) Address() string { return a.address }

// Owns reports whether an address is the user's, or an alias of it.
func (a *Account) Owns(ctx context.Context, address string) (bool, error) {
	u, err := a.findDetailed(ctx, address)
	if errors.Is(err, ErrNoUser) {
		return false, nil
	}
	return err == nil && u.name == a.name, err
}

// errRenamed means that a name belongs to another mailbox than the server believed.
var errRenamed = errors.New("the name belongs to another mailbox")

// resolve calls use for the mailbox with a name. To save a round trip it guesses the mailbox from the tree
// that it has. use must then call confirm before it changes anything, and pass its error on.
func (a *Account) resolve(ctx context.Context, name string,
	use func(id MailboxID, confirm func(context.Context) error) error) (info Info, err error) {
	name = normal(name)
	a.lock.Lock()
	guess, unknown := a.tree.mailbox(name)
	a.lock.Unlock()
	confirm := func(ctx context.Context) error {
		t, err := a.readTree(ctx)
		if err == nil {
			info, err = t.mailbox(name)
		}
		if err == nil && info.ID != guess.ID {
			err = errRenamed
		}
		return err
	}
	if unknown == nil {
		err = use(guess.ID, confirm)
	} else {
		err = confirm(ctx)
	}
	if errors.Is(err, errRenamed) {
		err = use(info.ID, nothing)
	}
	return info, err
}

// box returns the mailbox with an id. It may not be read yet.
func (a *Account) box(id MailboxID) *Mailbox {
	a.lock.Lock()
	defer a.lock.Unlock()
	m := a.boxes[id]
	if m == nil {
		m = newMailbox(a, id)
		a.boxes[id] = m
	}
	m.used = a.env.Now()
	return m
}

// loaded returns the mailboxes that are in memory.
func (a *Account) loaded() (boxes []*Mailbox) {
	a.lock.Lock()
	defer a.lock.Unlock()
	for _, id := range slices.Sorted(maps.Keys(a.boxes)) {
		boxes = append(boxes, a.boxes[id])
	}
	return boxes
}

// Open returns a mailbox whose View has all that was acknowledged before. Until Close, the View follows the
// changes of all servers.
//
// Errors: ErrNoMailbox. Cost: one round trip; two if the mailbox is not in memory.
func (a *Account) Open(ctx context.Context, name string) (m *Mailbox, info Info, err error) {
	info, err = a.resolve(ctx, name, func(id MailboxID, confirm func(context.Context) error) error {
		m = a.box(id)
		confirmed := a.start(ctx, confirm)
		_, err := m.Sync(ctx)
		if wrong := confirmed(); wrong != nil {
			return wrong
		}
		return err
	})
	if err != nil {
		return nil, info, err
	}
	m.retain()
	return m, info, nil
}

// Status returns a fresh view of each of some mailboxes, of Mailboxes; all are read at the same time.
func (a *Account) Status(ctx context.Context, boxes []Info) ([]*View, error) {
	views := make([]*View, len(boxes))
	return views, rt.Each(ctx, a.env, "mail status", parallel, len(boxes), func(ctx context.Context, i int) (
		err error) {
		views[i], err = a.box(boxes[i].ID).Sync(ctx)
		return err
	})
}

// List is Mailboxes, with the Status of those that pick chooses from them. Meanwhile it reads those that pick
// chooses from the tree that it has. Cost: that of Status; one round trip more if the choice has grown.
func (a *Account) List(ctx context.Context, pick func([]Info) []Info) ([]Info, map[MailboxID]*View, error) {
	views := map[MailboxID]*View{}
	read := func(ctx context.Context, names []Info) error {
		boxes := slices.DeleteFunc(pick(slices.Clone(names)), func(i Info) bool {
			return i.ID == 0 || views[i.ID] != nil
		})
		fresh, err := a.Status(ctx, boxes)
		for i, box := range boxes {
			views[box.ID] = fresh[i]
		}
		return err
	}
	a.lock.Lock()
	known := a.tree.Names
	a.lock.Unlock()
	guessed := a.start(ctx, func(ctx context.Context) error { return read(ctx, known) })
	names, err := a.Mailboxes(ctx)
	if _ = guessed(); err == nil { // a mailbox that has failed is read again, unless it is gone
		err = read(ctx, names)
	}
	return names, views, err
}

// NewMessage is a message to be added.
type NewMessage struct {
	Bytes []byte
	Flags Flags
	Date  time.Time // with its zone; zero: now
}

// Append adds messages to a mailbox, and returns their UIDs, ascending. An open Mailbox shows them after its
// next Sync at the latest. Up to 10,000 come all at once or not at all.
//
// Errors: ErrNoMailbox, ErrTooBig, ErrQuota, ErrLimit. Cost: three round trips; four if another server
// has added the last message.
func (a *Account) Append(ctx context.Context, name string, list ...NewMessage) (info Info, uids []UID,
	err error) {
	var flags []string
	for _, m := range list {
		flags = append(flags, m.Flags.List()...)
	}
	info, err = a.resolve(ctx, name, func(id MailboxID, confirm func(context.Context) error) error {
		err := cmp.Or(a.checkKeywords(id, FlagsOf(flags...)), a.checkRoom(ctx, id, len(list)))
		if err != nil {
			return cmp.Or(confirm(ctx), err)
		}
		uids, err = a.append(ctx, id, list, confirm)
		return err
	})
	return info, uids, err
}

// checkRoom returns ErrLimit if a mailbox would have too many messages with n more. It reads the mailbox only
// if the greatest UID that the server knows does not rule that out.
func (a *Account) checkRoom(ctx context.Context, id MailboxID, n int) error {
	appender := a.appender(id)
	a.lock.Lock()
	top := appender.top
	a.lock.Unlock()
	if int(top)+n <= a.config.MailboxMax {
		return nil
	}
	v, err := a.box(id).Sync(ctx)
	if err == nil && v.Messages.Len()+n > a.config.MailboxMax {
		err = fmt.Errorf("%w: a mailbox has at most %d messages", ErrLimit, a.config.MailboxMax)
	}
	return err
}

// Copy is Append for messages of an open mailbox. It copies no bytes. Errors: also ErrNoMessage.
func (a *Account) Copy(ctx context.Context, name string, list []Message) (Info, []UID, error) {
	size := int64(0)
	for _, m := range list {
		size += int64(m.Size)
	}
	if err := a.checkQuota(ctx, size); err != nil {
		return Info{}, nil, err
	}
	info, uids, err := a.copy(ctx, name, list)
	if err == nil {
		a.addUsage(size)
	}
	return info, uids, err
}

// Move is Copy, and then Expunge at the source. It needs no room in the quota.
func (a *Account) Move(ctx context.Context, from *Mailbox, name string, list []Message) (Info, []UID, error) {
	info, uids, err := a.copy(ctx, name, list)
	if err == nil {
		_, err = from.Expunge(ctx, uidsOf(list))
	}
	return info, uids, err
}

func (a *Account) copy(ctx context.Context, name string, list []Message) (info Info, uids []UID, err error) {
	if err := a.checkKept(ctx, list); err != nil {
		return info, nil, err
	}
	if err := a.checkCopies(ctx, len(list)); err != nil {
		return info, nil, err
	}
	info, err = a.resolve(ctx, name, func(id MailboxID, confirm func(context.Context) error) error {
		if err := a.checkRoom(ctx, id, len(list)); err != nil {
			return cmp.Or(confirm(ctx), err)
		}
		uids, err = a.appender(id).add(ctx, entriesOf(list), confirm)
		return err
	})
	return info, uids, err
}

// checkCopies returns ErrLimit if the account would have more messages with n copies than two full mailboxes,
// expunged ones included. Each takes memory, and a short command makes many. It reads all mailboxes after a
// hundredth of that.
func (a *Account) checkCopies(ctx context.Context, n int) error {
	most := 2 * a.config.MailboxMax
	a.lock.Lock()
	a.copied += n
	due := a.copied > most/100
	a.lock.Unlock()
	if !due {
		return nil
	}
	a.readAll(ctx) // a mailbox that cannot be read takes no memory
	for _, m := range a.loaded() {
		if v := m.View(); v != nil {
			n += v.Messages.Len() + v.expunged.Len()
		}
	}
	if n > most {
		return fmt.Errorf("%w: a user may copy up to %d messages in all, expunged ones included", ErrLimit,
			most)
	}
	a.lock.Lock()
	defer a.lock.Unlock()
	a.copied = 0
	return nil
}

// checkKept makes sure that the sweep cannot take the blobs of messages before they are copied: a recent view
// must have them, or have seen them go a short while ago. Errors: ErrNoMessage.
func (a *Account) checkKept(ctx context.Context, list []Message) error {
	list = slices.Clone(list)
	for _, m := range a.loaded() {
		v := m.View()
		if v == nil || !slices.ContainsFunc(list, func(msg Message) bool { return v.keeps(msg, 0) }) {
			continue
		}
		v, err := m.recent(ctx)
		if err != nil {
			return err
		}
		since := stampAt(a.env.Wall().Add(-a.config.KeepDeleted))
		list = slices.DeleteFunc(list, func(msg Message) bool { return v.keeps(msg, since) })
	}
	if len(list) > 0 {
		return fmt.Errorf("%w: UID %d was expunged", ErrNoMessage, list[0].UID)
	}
	return nil
}

// maintain learns what other servers did to the account, and frees or starts what is due.
func (a *Account) maintain(ctx context.Context) error {
	if err := a.refresh(ctx); errors.Is(err, errRemoved) {
		return nil
	} else if err != nil {
		return err
	}
	_, err := a.readTree(ctx)
	for _, m := range a.loaded() {
		err = errors.Join(err, m.dropIfIdle(ctx))
	}
	a.lock.Lock()
	count, sweep := a.recount && a.profile.Quota > 0, a.env.Now() >= a.nextSweep
	if sweep {
		a.nextSweep = a.env.Now() + sweepMax
	}
	a.lock.Unlock()
	if sweep {
		a.background("sweep", a.sweepIfDue)
	}
	if count {
		_, _, failed := a.Usage(ctx)
		err = errors.Join(err, failed)
	}
	return err
}
