package mail

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"granary/core/api/k2v/client"
)

// Inbox is the name of the mailbox that receives delivered mail. Separator is the hierarchy delimiter in
// mailbox names.
const (
	Inbox     = "INBOX"
	Separator = "/"
)

const (
	inboxID      MailboxID = 1
	mailboxesMax           = 5000
	nameLenMax             = 1000      // bytes
	treeSizeMax            = 128 << 10 // encrypted bytes; K2V's limit for a conditional write
)

// MailboxID is the permanent identifier of a mailbox within an account.
type MailboxID uint64

// MailboxInfo describes a name in the mailbox hierarchy. Names are UTF-8, and Inbox is case-insensitive.
type MailboxInfo struct {
	Name        string    `cbor:"1,keyasint"`
	ID          MailboxID `cbor:"2,keyasint,omitempty"` // unchanged by a rename
	UIDValidity uint32    `cbor:"3,keyasint,omitempty"` // 0 for a subscribed name without a mailbox
	Subscribed  bool      `cbor:"4,keyasint,omitempty"`
	SpecialUse  string    `cbor:"5,keyasint,omitempty"` // for example \Sent (RFC 6154); may be empty
}

// mailboxTree is a user's mailbox hierarchy. It is stored as a single K2V item and updated by conditional
// writes.
type mailboxTree struct {
	Version      uint64           `cbor:"1,keyasint"` // incremented by every update
	Names        []MailboxInfo    `cbor:"2,keyasint"` // sorted by name
	Deleted      []deletedMailbox `cbor:"3,keyasint,omitempty"`
	LastID       MailboxID        `cbor:"4,keyasint"`
	LastValidity uint32           `cbor:"5,keyasint"`
	Rules        []Rule           `cbor:"6,keyasint,omitempty"`
	Generation   int64            `cbor:"20,keyasint,omitempty"` // see enterGeneration

	now int64 // time of the update in progress, in Unix seconds
}

// deletedMailbox is a deleted mailbox that can be restored until garbage collection purges it.
type deletedMailbox struct {
	Info MailboxInfo `cbor:"1,keyasint"`
	At   int64       `cbor:"2,keyasint"` // Unix seconds
}

// initialTree returns the default mailbox tree of a user who has never modified it.
func initialTree(created int64) *mailboxTree {
	t := &mailboxTree{now: created}
	t.createMailbox(Inbox, "").Subscribed = true
	for _, name := range []string{"Archive", "Drafts", "Junk", "Sent", "Trash"} {
		t.createMailbox(name, `\`+name).Subscribed = true
	}
	return t
}

// NormalizeName converts a leading INBOX component of a mailbox name to upper case.
func NormalizeName(name string) string {
	if first, _, _ := strings.Cut(name, Separator); len(first) == len(Inbox) &&
		strings.EqualFold(first, Inbox) {
		return Inbox + name[len(first):]
	}
	return name
}

func checkName(name string) error {
	if len(name) > nameLenMax || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) ||
		slices.Contains(strings.Split(name, Separator), "") {
		return fmt.Errorf("%w mailbox name: expected at most %d bytes of printable text with no empty hierarchy "+
			"level", ErrInvalid, nameLenMax)
	}
	return nil
}

func (t *mailboxTree) findName(name string) (int, bool) {
	return slices.BinarySearchFunc(t.Names, name, func(i MailboxInfo, name string) int {
		return strings.Compare(i.Name, name)
	})
}

// lookupMailbox returns the named mailbox, or ErrNoMailbox. Errors never include mailbox names, because
// errors are logged and the names are confidential.
func (t *mailboxTree) lookupMailbox(name string) (MailboxInfo, error) {
	if i, ok := t.findName(name); ok && t.Names[i].ID != 0 {
		return t.Names[i], nil
	}
	return MailboxInfo{}, ErrNoMailbox
}

// existingMailboxes returns the entries that have a mailbox, omitting names that are only subscribed.
func (t *mailboxTree) existingMailboxes() []MailboxInfo {
	return slices.DeleteFunc(slices.Clone(t.Names), func(i MailboxInfo) bool { return i.ID == 0 })
}

// ensureName returns the tree's entry for name, inserting one if necessary. The pointer is valid until the
// next call.
func (t *mailboxTree) ensureName(name string) *MailboxInfo {
	i, ok := t.findName(name)
	if !ok {
		t.Names = slices.Insert(t.Names, i, MailboxInfo{Name: name})
	}
	return &t.Names[i]
}

// nextUIDValidity allocates a UIDVALIDITY higher than any previously used in the account.
func (t *mailboxTree) nextUIDValidity() uint32 {
	t.LastValidity = max(t.LastValidity+1, uint32(t.now))
	return t.LastValidity
}

// createMailbox creates a mailbox under a name that must be unused.
func (t *mailboxTree) createMailbox(name, use string) *MailboxInfo {
	t.LastID++
	i := t.ensureName(name)
	i.ID = t.LastID
	i.UIDValidity = t.nextUIDValidity()
	i.SpecialUse = use
	return i
}

// linkMailbox attaches box to an unused name, or creates a new mailbox if box.ID is 0. It also creates
// missing parents. A subscription belongs to the name and does not move with the mailbox.
func (t *mailboxTree) linkMailbox(name string, box MailboxInfo) error {
	if err := checkName(name); err != nil {
		return err
	} else if _, err := t.lookupMailbox(name); err == nil {
		return fmt.Errorf("the mailbox %w", ErrExists)
	}
	for i := range name {
		if strings.HasPrefix(name[i:], Separator) && t.ensureName(name[:i]).ID == 0 {
			t.createMailbox(name[:i], "")
		}
	}
	if box.ID == 0 {
		t.createMailbox(name, box.SpecialUse)
	} else {
		i := t.ensureName(name)
		i.ID = box.ID
		i.UIDValidity = box.UIDValidity
		i.SpecialUse = box.SpecialUse
	}
	return nil
}

// unlinkMailbox detaches the mailbox from a name, keeping the name's subscription.
func (t *mailboxTree) unlinkMailbox(name string) {
	i := t.ensureName(name)
	*i = MailboxInfo{Name: name, Subscribed: i.Subscribed}
}

// decodeTree decrypts the stored mailbox tree. A nil value decodes to the initial tree.
func (a *Account) decodeTree(ctx context.Context, value []byte) (*mailboxTree, error) {
	t := &mailboxTree{}
	if value == nil {
		t = initialTree(a.created)
	} else if stored, err := decodeUnencrypted[storedTree](value, kindTree); err != nil {
		return nil, err
	} else if err := a.decryptValue(ctx, treeKey, stored.Sealed, t); err != nil {
		return nil, err
	}
	a.lock.Lock()
	defer a.lock.Unlock()
	if a.retired {
		return nil, errRetired
	}
	t.enterGeneration(a.profile)
	return t, nil
}

// cacheTree decodes a stored mailbox tree and caches it. It marks in-memory mailboxes that are no longer in the
// tree as deleted, and returns the cached tree.
//
// Reads can overtake each other, so a cached version prevails over older ones. It does so only for cacheTTL, because
// the store may also have lost it.
func (a *Account) cacheTree(ctx context.Context, value []byte) (*mailboxTree, error) {
	t, err := a.decodeTree(ctx, value)
	if err != nil {
		return nil, err
	}

	a.lock.Lock()
	defer a.lock.Unlock()
	if a.tree != nil && t.Version <= a.tree.Version && a.env.Now() < a.treeExpiry {
		return a.tree, nil
	}

	a.tree = t
	a.treeExpiry = a.env.Now() + cacheTTL
	a.filing = decodeFilingTable(value)
	live := map[MailboxID]bool{}
	for _, i := range t.Names {
		live[i.ID] = true
	}

	for _, id := range slices.Sorted(maps.Keys(a.mailboxes)) {
		if !live[id] {
			a.mailboxes[id].markDeleted()
			delete(a.mailboxes, id)
		}
	}
	return t, nil
}

func (a *Account) readTree(ctx context.Context) (*mailboxTree, error) {
	found, err := a.bucket.readBatch(ctx, itemSearch(accountPartition, treeKey))
	if err != nil {
		return nil, err
	}
	return a.cacheTree(ctx, firstLiveValue(found[0]...))
}

// updateTree atomically modifies the mailbox tree. Cost: four round trips.
func (a *Account) updateTree(ctx context.Context, change func(*mailboxTree) error) error {
	if err := a.treeMutex.Lock(ctx); err != nil {
		return err
	}
	defer a.treeMutex.Unlock()

	var value client.Value
	err := a.bucket.updateItem(ctx, accountPartition, treeKey, func(old []byte) ([]byte, error) {
		t, err := a.decodeTree(ctx, old)
		if err != nil {
			return nil, err
		}
		t.Version, t.now = t.Version+1, a.env.Wall().Unix()
		if err := change(t); err != nil {
			return nil, err
		}
		t.Names = slices.DeleteFunc(t.Names, func(i MailboxInfo) bool { return i.ID == 0 && !i.Subscribed })
		value, err = a.sealTree(ctx, t)
		if len(t.Names) > mailboxesMax || len(value) > treeSizeMax {
			err = fmt.Errorf("%w: too many mailboxes, or their names are too long", ErrLimit)
		} else if err == nil {
			err = a.reserveMailboxIDs(ctx, t.LastID)
		}
		return value, err
	})
	if err == nil {
		_, err = a.cacheTree(ctx, value)
	}
	return err
}

// Mailboxes returns the mailbox hierarchy, sorted by name. A parent may be missing: CreateMailbox adds
// missing parents, but DeleteMailbox does not remove children. Cost: one round trip.
func (a *Account) Mailboxes(ctx context.Context) ([]MailboxInfo, error) {
	t, err := a.readTree(ctx)
	if err != nil {
		return nil, err
	}
	return slices.Clone(t.Names), nil
}

// CreateMailbox creates a mailbox with an optional special-use attribute. Errors: ErrExists, ErrInvalid, ErrLimit.
func (a *Account) CreateMailbox(ctx context.Context, name, use string) (info MailboxInfo, err error) {
	name = NormalizeName(strings.TrimSuffix(name, Separator))
	err = a.updateTree(ctx, func(t *mailboxTree) error {
		err := t.linkMailbox(name, MailboxInfo{SpecialUse: use})
		info, _ = t.lookupMailbox(name)
		return err
	})
	return info, err
}

// DeleteMailbox deletes a mailbox and its messages, but not its children. Errors: ErrNoMailbox, ErrInvalid.
func (a *Account) DeleteMailbox(ctx context.Context, name string) error {
	name = NormalizeName(name)
	if name == Inbox {
		return fmt.Errorf("%w: INBOX cannot be deleted", ErrInvalid)
	}
	return a.updateTree(ctx, func(t *mailboxTree) error {
		box, err := t.lookupMailbox(name)
		t.Deleted = append(t.Deleted, deletedMailbox{box, t.now})
		t.unlinkMailbox(name)
		return err
	})
}

// RenameMailbox renames a mailbox and its children. Renaming Inbox moves its messages to a new mailbox instead.
//
// Errors: ErrNoMailbox, ErrExists, ErrInvalid, ErrLimit.
func (a *Account) RenameMailbox(ctx context.Context, from, to string) error {
	from, to = NormalizeName(from), NormalizeName(strings.TrimSuffix(to, Separator))
	if from == Inbox {
		return a.moveInboxMessages(ctx, to)
	} else if strings.HasPrefix(to, from+Separator) {
		return fmt.Errorf("%w: a mailbox cannot become its own child", ErrInvalid)
	}

	return a.updateTree(ctx, func(t *mailboxTree) error {
		moved := slices.DeleteFunc(t.existingMailboxes(), func(i MailboxInfo) bool {
			return !strings.HasPrefix(i.Name+Separator, from+Separator)
		})
		if len(moved) == 0 {
			return ErrNoMailbox
		} else if _, err := t.lookupMailbox(to); err == nil {
			return fmt.Errorf("the mailbox %w", ErrExists)
		}

		for _, box := range moved {
			t.unlinkMailbox(box.Name)
		}
		for _, box := range moved {
			if err := t.linkMailbox(to+box.Name[len(from):], box); err != nil {
				return err
			}
		}
		return nil
	})
}

// moveInboxMessages moves all messages of INBOX to a new mailbox.
func (a *Account) moveInboxMessages(ctx context.Context, to string) error {
	if _, err := a.CreateMailbox(ctx, to, ""); err != nil {
		return err
	}
	inbox, _, err := a.OpenMailbox(ctx, Inbox)
	if err != nil {
		return err
	}
	defer inbox.Close()
	_, _, err = a.Move(ctx, inbox, to, inbox.View().Messages.Slice())
	return err
}

// Subscribe subscribes to or unsubscribes from a mailbox name.
//
// Errors: ErrNoMailbox when subscribing to a name that has no mailbox.
func (a *Account) Subscribe(ctx context.Context, name string, on bool) error {
	return a.updateTree(ctx, func(t *mailboxTree) error {
		if _, err := t.lookupMailbox(NormalizeName(name)); err != nil && on {
			return err
		}
		t.ensureName(NormalizeName(name)).Subscribed = on
		return nil
	})
}

// ResetUIDValidity gives every mailbox a new UIDVALIDITY, which makes clients discard their caches. This is
// required after the nodes are restored from copies of their disks, because UIDs may then be reused.
func (a *Account) ResetUIDValidity(ctx context.Context) error {
	return a.updateTree(ctx, func(t *mailboxTree) error {
		for _, box := range t.existingMailboxes() {
			t.ensureName(box.Name).UIDValidity = t.nextUIDValidity()
		}
		return nil
	})
}
