package mail

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"granary/core/lib/codec"
	"granary/core/mail/mime"
)

const (
	rulesMax   = 100
	ruleLenMax = 200 // bytes of a rule's field name, and of its text
	// matchBytesMax is how many bytes of a message's header fields the rules examine.
	matchBytesMax = 256 << 10
)

var kindTree = codec.Register(0x96, 1, "mailbox tree")

// Rule files incoming messages by a header field. Rules are stored unencrypted, because delivery has no
// private key. They refer to mailboxes by ID, so the names stay confidential and a rename changes nothing.
type Rule struct {
	Field    string    `cbor:"1,keyasint"`           // name of a header field, such as From
	Contains string    `cbor:"2,keyasint,omitempty"` // compared as in SEARCH; empty matches any value
	Mailbox  MailboxID `cbor:"3,keyasint"`           // the rule is skipped while this mailbox is deleted
	// IncludeSpam applies the rule to messages marked as spam too, which otherwise go to Junk.
	IncludeSpam bool `cbor:"4,keyasint,omitempty"`
}

// filingTable is the unencrypted part of the mailbox tree, which delivery uses to choose a mailbox. It refers
// only to mailboxes that exist in that version of the tree.
//
// Source: DESIGN.md, "Filing".
type filingTable struct {
	Rules []Rule    `cbor:"1,keyasint,omitempty"`
	Junk  MailboxID `cbor:"2,keyasint,omitempty"` // 0 if no mailbox has the special use \Junk
}

// storedTree is the K2V value of the mailbox tree. One conditional write replaces both of its parts.
type storedTree struct {
	Sealed []byte      `cbor:"1,keyasint"` // the encrypted mailboxTree
	Filing filingTable `cbor:"2,keyasint"`
}

// decodeFilingTable returns the filing table in the K2V value of the mailbox tree. If the value is unreadable, the
// table files everything in INBOX, because a deferred message would eventually be bounced.
func decodeFilingTable(value []byte) *filingTable {
	if value == nil {
		return new(initialTree(0).buildFilingTable())
	}
	stored, err := codec.Load[storedTree](value, kindTree)
	if err != nil {
		return &filingTable{}
	}
	return &stored.Filing
}

// sealTree returns the K2V value of a mailbox tree.
func (a *Account) sealTree(ctx context.Context, t *mailboxTree) ([]byte, error) {
	sealed, err := a.encryptValue(ctx, treeKey, t)
	if err != nil {
		return nil, err
	}
	return codec.Seal(kindTree, 1, storedTree{sealed, t.buildFilingTable()})
}

func (t *mailboxTree) hasMailbox(id MailboxID) bool {
	return id != 0 && slices.ContainsFunc(t.Names, func(i MailboxInfo) bool { return i.ID == id })
}

func (t *mailboxTree) buildFilingTable() (f filingTable) {
	for _, r := range t.Rules {
		if t.hasMailbox(r.Mailbox) {
			f.Rules = append(f.Rules, r)
		}
	}
	isJunk := func(i MailboxInfo) bool { return strings.EqualFold(i.SpecialUse, `\Junk`) }
	if i := slices.IndexFunc(t.Names, isJunk); i >= 0 {
		f.Junk = t.Names[i].ID
	}
	return f
}

// destinations returns the mailboxes other than INBOX that can receive mail, in ascending order.
func (f *filingTable) destinations() []MailboxID {
	ids := []MailboxID{f.Junk}
	for _, r := range f.Rules {
		ids = append(ids, r.Mailbox)
	}
	slices.Sort(ids)
	return slices.DeleteFunc(slices.Compact(ids), func(id MailboxID) bool { return id <= inboxID })
}

// chooseMailbox returns the mailbox of the first rule that matches a message. Without one, marked spam
// belongs in Junk and other mail in INBOX.
func (f *filingTable) chooseMailbox(message []byte) MailboxID {
	spam := isMarkedSpam(message)
	first := len(f.Rules)
	budget := matchBytesMax
	for field := range mime.Fields(message) {
		value, decoded := "", false

		// The first rule wins, not the first header field. After a match, only earlier rules can change the
		// result.
		for i, r := range f.Rules[:first] {
			if (spam && !r.IncludeSpam) || !field.HasName(r.Field) || budget == 0 {
				continue
			}
			if !decoded {
				field.Value = field.Value[:min(len(field.Value), budget)]
				value, decoded = mime.FoldForSearch(field.DecodedValue()), true
			}
			if strings.Contains(value, mime.FoldForSearch(r.Contains)) {
				first = i
				break
			}
		}
		if decoded {
			budget = max(0, budget-len(field.Raw))
		}
	}

	switch {
	case first < len(f.Rules):
		return f.Rules[first].Mailbox
	case spam && f.Junk != 0:
		return f.Junk
	}
	return inboxID
}

// isMarkedSpam reports whether Rspamd (X-Spam) or SpamAssassin (X-Spam-Flag, X-Spam-Status) has marked a
// message. Any positive mark counts, so a sender gains nothing by adding a negative one.
func isMarkedSpam(message []byte) bool {
	for f := range mime.Fields(message) {
		if (f.HasName("X-Spam") || f.HasName("X-Spam-Flag") || f.HasName("X-Spam-Status")) &&
			firstWord(f.Value) == "yes" {
			return true
		}
	}
	return false
}

// firstWord returns the first token of a header field's value, in lower case.
func firstWord(value []byte) string {
	text := strings.TrimSpace(string(value[:min(len(value), 100)]))
	if i := strings.IndexAny(text, " \t\r\n,;("); i >= 0 {
		text = text[:i]
	}
	return strings.ToLower(text)
}

// readFilingTable reads the current filing table from a quorum, and caches it.
func (u *user) readFilingTable(ctx context.Context) (*filingTable, error) {
	found, err := u.bucket.readBatch(ctx, itemSearch(accountPartition, treeKey))
	if err != nil {
		return nil, err
	}
	f := decodeFilingTable(firstLiveValue(found[0]...))
	u.lock.Lock()
	defer u.lock.Unlock()
	u.filing = f
	return f, nil
}

// cachedFilingTable returns the last filing table that this server has read, which may be arbitrarily old.
func (u *user) cachedFilingTable(ctx context.Context) (*filingTable, error) {
	u.lock.Lock()
	f := u.filing
	u.lock.Unlock()
	if f != nil {
		return f, nil
	}
	return u.readFilingTable(ctx)
}

// Rules returns the user's filing rules in the order in which they are tried. Cost: one round trip.
func (a *Account) Rules(ctx context.Context) ([]Rule, error) {
	t, err := a.readTree(ctx)
	if err != nil {
		return nil, err
	}
	return slices.Clone(t.Rules), nil
}

// AddRule appends a filing rule, unless the user already has it. It applies to every delivery that starts
// afterwards, on any server.
//
// Errors: ErrInvalid, ErrLimit, ErrNoMailbox.
func (a *Account) AddRule(ctx context.Context, r Rule) error {
	if r.Field == "" || max(len(r.Field), len(r.Contains)) > ruleLenMax || !utf8.ValidString(r.Contains) ||
		strings.ContainsFunc(r.Field, func(c rune) bool { return c <= ' ' || c > '~' || c == ':' }) {
		return fmt.Errorf("%w rule: expected the name of a header field, such as From, and at most %d bytes of text",
			ErrInvalid, ruleLenMax)
	}
	return a.updateTree(ctx, func(t *mailboxTree) error {
		switch {
		case !t.hasMailbox(r.Mailbox):
			return ErrNoMailbox
		case slices.Contains(t.Rules, r):
			return nil
		case len(t.Rules) >= rulesMax:
			return fmt.Errorf("%w: a user can have at most %d rules", ErrLimit, rulesMax)
		}
		t.Rules = append(t.Rules, r)
		return nil
	})
}

// RemoveRule deletes a filing rule, if the user has it.
func (a *Account) RemoveRule(ctx context.Context, r Rule) error {
	return a.updateTree(ctx, func(t *mailboxTree) error {
		t.Rules = slices.DeleteFunc(t.Rules, func(other Rule) bool { return other == r })
		return nil
	})
}
