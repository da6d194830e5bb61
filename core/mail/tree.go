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

// Inbox is the name of the mailbox that mail is delivered to. Separator divides the names of mailboxes.
const (
	Inbox     = "INBOX"
	Separator = "/"
)

const (
	inboxID      MailboxID = 1
	mailboxesMax           = 5000
	nameMax                = 1000      // bytes
	treeMax                = 128 << 10 // bytes, encrypted: K2V's limit for a conditional write
)

// MailboxID names a mailbox for good.
type MailboxID uint64

// Info describes a name in the tree of mailboxes. Names are UTF-8; "inbox" in any case is Inbox.
type Info struct {
	Name        string    `cbor:"1,keyasint"`
	ID          MailboxID `cbor:"2,keyasint,omitempty"` // stays when the mailbox is renamed
	UIDValidity uint32    `cbor:"3,keyasint,omitempty"` // 0: the name is only subscribed, no mailbox has it
	Subscribed  bool      `cbor:"4,keyasint,omitempty"`
	Use         string    `cbor:"5,keyasint,omitempty"` // such as \Sent (RFC 6154); may be empty
}

// tree has the names of a user's mailboxes. It is one row, which conditional writes replace.
type tree struct {
	Version      uint64           `cbor:"1,keyasint"` // counts the changes
	Names        []Info           `cbor:"2,keyasint"` // ordered
	Deleted      []deletedMailbox `cbor:"3,keyasint,omitempty"`
	LastID       MailboxID        `cbor:"4,keyasint"`
	LastValidity uint32           `cbor:"5,keyasint"`

	now int64 // Unix seconds, during a change
}

// deletedMailbox can be restored until the sweep removes it.
type deletedMailbox struct {
	Info Info  `cbor:"1,keyasint"`
	At   int64 `cbor:"2,keyasint"` // Unix seconds
}

// firstTree is the tree of a user who has changed nothing.
func firstTree(created int64) *tree {
	t := &tree{now: created}
	t.add(Inbox, "").Subscribed = true
	for _, name := range []string{"Archive", "Drafts", "Junk", "Sent", "Trash"} {
		t.add(name, `\`+name).Subscribed = true
	}
	return t
}

// normal returns a name with INBOX in upper case.
func normal(name string) string {
	if first, _, _ := strings.Cut(name, Separator); len(first) == len(Inbox) &&
		strings.EqualFold(first, Inbox) {
		return Inbox + name[len(first):]
	}
	return name
}

func checkName(name string) error {
	if len(name) > nameMax || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) ||
		slices.Contains(strings.Split(name, Separator), "") {
		return fmt.Errorf("%w name: want up to %d bytes of text, and no empty level", ErrInvalid, nameMax)
	}
	return nil
}

func (t *tree) index(name string) (int, bool) {
	return slices.BinarySearchFunc(t.Names, name, func(i Info, name string) int {
		return strings.Compare(i.Name, name)
	})
}

// mailbox returns the mailbox with a name. Errors: ErrNoMailbox. Errors have no names, since they are logged.
func (t *tree) mailbox(name string) (Info, error) {
	if i, ok := t.index(name); ok && t.Names[i].ID != 0 {
		return t.Names[i], nil
	}
	return Info{}, ErrNoMailbox
}

// mailboxes returns the names that have a mailbox.
func (t *tree) mailboxes() []Info {
	return slices.DeleteFunc(slices.Clone(t.Names), func(i Info) bool { return i.ID == 0 })
}

// at returns the place of a name, which it adds if necessary. The pointer is valid until the next call.
func (t *tree) at(name string) *Info {
	i, ok := t.index(name)
	if !ok {
		t.Names = slices.Insert(t.Names, i, Info{Name: name})
	}
	return &t.Names[i]
}

// nextValidity returns a UIDVALIDITY above all that the user has had.
func (t *tree) nextValidity() uint32 {
	t.LastValidity = max(t.LastValidity+1, uint32(t.now))
	return t.LastValidity
}

// add makes a mailbox under a free name.
func (t *tree) add(name, use string) *Info {
	t.LastID++
	i := t.at(name)
	i.ID, i.UIDValidity, i.Use = t.LastID, t.nextValidity(), use
	return i
}

// put gives a mailbox a free name, and makes missing parents. A subscription stays with its name.
func (t *tree) put(name string, box Info) error {
	if err := checkName(name); err != nil {
		return err
	} else if _, err := t.mailbox(name); err == nil {
		return fmt.Errorf("the mailbox %w", ErrExists)
	}
	for i := range name {
		if strings.HasPrefix(name[i:], Separator) && t.at(name[:i]).ID == 0 {
			t.add(name[:i], "")
		}
	}
	if box.ID == 0 {
		t.add(name, box.Use)
	} else {
		i := t.at(name)
		i.ID, i.UIDValidity, i.Use = box.ID, box.UIDValidity, box.Use
	}
	return nil
}

// unlink takes the mailbox from a name.
func (t *tree) unlink(name string) {
	i := t.at(name)
	*i = Info{Name: name, Subscribed: i.Subscribed}
}

// decodeTree returns the tree that a row has.
func (a *Account) decodeTree(ctx context.Context, value []byte) (*tree, error) {
	if value == nil {
		return firstTree(a.created), nil
	}
	t := &tree{}
	return t, a.openValue(ctx, treeKey, value, t)
}

// setTree notes a value of the row, ends the open mailboxes that it has deleted, and returns the newest tree.
func (a *Account) setTree(ctx context.Context, value []byte) (*tree, error) {
	t, err := a.decodeTree(ctx, value)
	if err != nil {
		return nil, err
	}
	a.lock.Lock()
	defer a.lock.Unlock()
	if a.tree != nil && t.Version <= a.tree.Version {
		return a.tree, nil
	}
	a.tree = t
	live := map[MailboxID]bool{}
	for _, i := range t.Names {
		live[i.ID] = true
	}
	for _, id := range slices.Sorted(maps.Keys(a.boxes)) {
		if !live[id] {
			a.boxes[id].end()
			delete(a.boxes, id)
		}
	}
	return t, nil
}

func (a *Account) readTree(ctx context.Context) (*tree, error) {
	found, err := a.search(ctx, single(accountPartition, treeKey))
	if err != nil {
		return nil, err
	}
	return a.setTree(ctx, valueOf(found[0]...))
}

// changeTree changes the tree atomically. Cost: four round trips.
func (a *Account) changeTree(ctx context.Context, change func(*tree) error) error {
	if err := a.treeMutex.Lock(ctx); err != nil {
		return err
	}
	defer a.treeMutex.Unlock()
	var value client.Value
	err := a.update(ctx, accountPartition, treeKey, func(old []byte) ([]byte, error) {
		t, err := a.decodeTree(ctx, old)
		if err != nil {
			return nil, err
		}
		t.Version, t.now = t.Version+1, a.env.Wall().Unix()
		if err := change(t); err != nil {
			return nil, err
		}
		t.Names = slices.DeleteFunc(t.Names, func(i Info) bool { return i.ID == 0 && !i.Subscribed })
		if value, err = a.sealValue(ctx, treeKey, t); len(t.Names) > mailboxesMax || len(value) > treeMax {
			err = fmt.Errorf("%w: too many mailboxes, or their names are too long", ErrLimit)
		}
		return value, err
	})
	if err == nil {
		_, err = a.setTree(ctx, value)
	}
	return err
}

// Mailboxes reads the tree, ordered by name. Create makes missing parents, but Delete leaves children: so a
// parent may be missing. Cost: one round trip.
func (a *Account) Mailboxes(ctx context.Context) ([]Info, error) {
	t, err := a.readTree(ctx)
	if err != nil {
		return nil, err
	}
	return slices.Clone(t.Names), nil
}

// Create adds a mailbox. Errors: ErrExists, ErrInvalid, ErrLimit.
func (a *Account) Create(ctx context.Context, name, use string) (info Info, err error) {
	name = normal(strings.TrimSuffix(name, Separator))
	err = a.changeTree(ctx, func(t *tree) error {
		err := t.put(name, Info{Use: use})
		info, _ = t.mailbox(name)
		return err
	})
	return info, err
}

// Delete deletes a mailbox with its messages, but not its children. Errors: ErrNoMailbox, ErrInvalid.
func (a *Account) Delete(ctx context.Context, name string) error {
	if name = normal(name); name == Inbox {
		return fmt.Errorf("%w: INBOX cannot be deleted", ErrInvalid)
	}
	return a.changeTree(ctx, func(t *tree) error {
		box, err := t.mailbox(name)
		t.Deleted = append(t.Deleted, deletedMailbox{box, t.now})
		t.unlink(name)
		return err
	})
}

// Rename renames a mailbox and its children. For Inbox it moves the messages to a new mailbox.
//
// Errors: ErrNoMailbox, ErrExists, ErrInvalid, ErrLimit.
func (a *Account) Rename(ctx context.Context, from, to string) error {
	from, to = normal(from), normal(strings.TrimSuffix(to, Separator))
	if from == Inbox {
		return a.moveInbox(ctx, to)
	} else if strings.HasPrefix(to, from+Separator) {
		return fmt.Errorf("%w: a mailbox cannot become its own child", ErrInvalid)
	}
	return a.changeTree(ctx, func(t *tree) error {
		moved := slices.DeleteFunc(t.mailboxes(), func(i Info) bool {
			return !strings.HasPrefix(i.Name+Separator, from+Separator)
		})
		if len(moved) == 0 {
			return ErrNoMailbox
		} else if _, err := t.mailbox(to); err == nil {
			return fmt.Errorf("the mailbox %w", ErrExists)
		}
		for _, box := range moved {
			t.unlink(box.Name)
		}
		for _, box := range moved {
			if err := t.put(to+box.Name[len(from):], box); err != nil {
				return err
			}
		}
		return nil
	})
}

// moveInbox moves all messages of INBOX to a new mailbox.
func (a *Account) moveInbox(ctx context.Context, to string) error {
	if _, err := a.Create(ctx, to, ""); err != nil {
		return err
	}
	inbox, _, err := a.Open(ctx, Inbox)
	if err != nil {
		return err
	}
	defer inbox.Close()
	_, _, err = a.Move(ctx, inbox, to, inbox.View().Messages.Slice())
	return err
}

// Subscribe sets whether a name is subscribed. Errors: ErrNoMailbox if on, and no mailbox has the name.
func (a *Account) Subscribe(ctx context.Context, name string, on bool) error {
	return a.changeTree(ctx, func(t *tree) error {
		if _, err := t.mailbox(normal(name)); err != nil && on {
			return err
		}
		t.at(normal(name)).Subscribed = on
		return nil
	})
}

// Invalidate gives every mailbox a new UIDVALIDITY, so that clients fetch all again. That is necessary after
// the store went back to a backup: it may then give a UID a second time.
func (a *Account) Invalidate(ctx context.Context) error {
	return a.changeTree(ctx, func(t *tree) error {
		for _, box := range t.mailboxes() {
			t.at(box.Name).UIDValidity = t.nextValidity()
		}
		return nil
	})
}
