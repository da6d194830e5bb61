package mail

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"

	"granary/core/mail"
	"granary/prod/internal/config"
)

// ImportSource is an account on another IMAP server. Access is read-only and changes no flags there.
type ImportSource struct {
	connect func() error // replaces client
	client  *imapclient.Client
	stop    func() bool

	mailbox     string // the selected one
	uidValidity uint32
}

// errSourceLost means that the connection has broken, and that a later run may get further.
var errSourceLost = errors.New("the connection to the source was lost")

// ParseImportURL validates the URL of an import source and adds the default port. imaps:// uses implicit TLS,
// and imap:// requires STARTTLS except on loopback.
func ParseImportURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || (u.Scheme != config.IMAP && u.Scheme != config.IMAPS) || u.Hostname() == "" ||
		len(u.Path+u.RawQuery) > 1 {
		return nil, errors.New("expected imaps://[USER@]host[:PORT] or imap://[USER@]host[:PORT]")
	}
	if _, has := u.User.Password(); has {
		return nil, errors.New("the URL must not contain a password, because other users can see the command line")
	}
	defaultPorts := map[string]string{config.IMAP: "143", config.IMAPS: "993"}
	u.Host = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultPorts[u.Scheme]))
	return u, nil
}

// OpenImportSource connects and logs in to a URL returned by ParseImportURL. The connection stays open until Close is
// called or ctx is done.
func OpenImportSource(ctx context.Context, u *url.URL, user, password string) (*ImportSource, error) {
	s := &ImportSource{}
	s.connect = func() error {
		conn, err := dialSource(ctx, u)
		if err != nil {
			return fmt.Errorf("connect to %s: %w", u.Host, err)
		}
		c := imapclient.New(conn, nil)
		s.client, s.stop = c, context.AfterFunc(ctx, func() { c.Close() })
		if err := c.Login(user, password).Wait(); err != nil {
			s.Close()
			return fmt.Errorf("log in to %s as %s: %w", u.Host, user, err)
		}

		// If the server advertises IMAP4rev2, the client library encodes mailbox names for it even though it was
		// never enabled. Hide the capability.
		if caps := c.Caps(); caps.Has(imap.CapIMAP4rev1) {
			delete(caps, imap.CapIMAP4rev2)
		}
		return nil
	}
	if err := s.connect(); err != nil {
		return nil, err
	}
	return s, nil
}

// reconnect opens a new connection unless the present one still works. Servers close it when they cannot read a
// message. With reselect, the new one has the same mailbox selected.
func (s *ImportSource) reconnect(reselect bool) error {
	if s.client.Noop().Wait() == nil {
		return nil
	}
	s.Close()
	if err := s.connect(); err != nil {
		return fmt.Errorf("%w: %w", errSourceLost, err)
	}
	if !reselect {
		return nil
	}
	box, err := s.client.Select(s.mailbox, &imap.SelectOptions{ReadOnly: true}).Wait()
	if err != nil {
		return fmt.Errorf("%w: %w", errSourceLost, err)
	}
	if box.UIDValidity != s.uidValidity {
		return fmt.Errorf("%w, and it has renumbered the mailbox", errSourceLost)
	}
	return nil
}

// Close closes the connection.
func (s *ImportSource) Close() {
	s.stop()
	s.client.Close()
}

// sourceMailbox describes a mailbox of an ImportSource.
type sourceMailbox struct {
	sourceName string // name on the source server
	localName  string // name with the local delimiter and without the namespace prefix
	specialUse string
	subscribed bool
	// view is the position in viewUses, counted from 1, or 0 for a mailbox that has messages of its own.
	view int
}

// viewUses lists the attributes of the mailboxes that show the messages of others (RFC 6154 and RFC 8457).
var viewUses = []imap.MailboxAttr{imap.MailboxAttrAll, imap.MailboxAttrFlagged, imap.MailboxAttrImportant}

// specialUses lists the special-use attributes that an import preserves (RFC 6154).
var specialUses = []imap.MailboxAttr{imap.MailboxAttrArchive, imap.MailboxAttrDrafts, imap.MailboxAttrJunk,
	imap.MailboxAttrSent, imap.MailboxAttrTrash}

// listMailboxes returns the selectable mailboxes, sorted by local name, and views last. If the server does not
// support LIST-EXTENDED, all are treated as subscribed.
func (s *ImportSource) listMailboxes() (list []sourceMailbox, err error) {
	caps, prefix := s.client.Caps(), ""
	if caps.Has(imap.CapNamespace) {
		spaces, err := s.client.Namespace().Wait()
		if err != nil {
			return nil, err
		}
		if len(spaces.Personal) > 0 {
			prefix = spaces.Personal[0].Prefix
		}
	}

	extended := caps.Has(imap.CapListExtended)
	all, err := s.client.List("", "*", &imap.ListOptions{
		ReturnSubscribed: extended,
		ReturnSpecialUse: extended && caps.Has(imap.CapSpecialUse),
	}).Collect()
	for _, l := range all {
		has := func(a imap.MailboxAttr) bool { return slices.Contains(l.Attrs, a) }
		if has(imap.MailboxAttrNoSelect) || has(imap.MailboxAttrNonExistent) {
			continue
		}
		m := sourceMailbox{
			sourceName: l.Mailbox,
			localName: localMailboxName(strings.TrimPrefix(l.Mailbox, prefix),
				l.Delim),
			view:       slices.IndexFunc(viewUses, has) + 1,
			subscribed: !extended || has(imap.MailboxAttrSubscribed),
		}
		if i := slices.IndexFunc(specialUses, has); i >= 0 {
			m.specialUse = string(specialUses[i])
		}
		list = append(list, m)
	}
	slices.SortFunc(list, func(a, b sourceMailbox) int {
		return cmp.Or(cmp.Compare(a.view, b.view), cmp.Compare(a.localName, b.localName))
	})
	return list, err
}

// localMailboxName converts a mailbox name to the local hierarchy delimiter. A hyphen replaces what a name cannot
// have here: that delimiter as an ordinary character, a control character, and an empty level.
func localMailboxName(name string, separator rune) string {
	name = strings.Map(func(r rune) rune {
		switch {
		case r == separator:
			return rune(mail.Separator[0])
		case string(r) == mail.Separator, unicode.IsControl(r):
			return '-'
		}
		return r
	}, name)
	levels := strings.Split(name, mail.Separator)
	for i := range levels {
		levels[i] = cmp.Or(levels[i], "-")
	}
	return strings.Join(levels, mail.Separator)
}

// sourceMessage describes a message in the selected mailbox of an ImportSource.
type sourceMessage struct {
	uid   imap.UID
	size  int64 // as reported by the server; may be an estimate
	date  time.Time
	flags mail.Flags
}

// fetchFailures holds the reasons why the source has not sent some messages.
type fetchFailures map[imap.UID]error

// sourceListing is the content of a mailbox.
type sourceListing struct {
	messages []sourceMessage // in UID order
	failures fetchFailures
	count    int // as reported by the server
}

// listMessages selects a mailbox read-only and lists its messages.
func (s *ImportSource) listMessages(name string) (l sourceListing, err error) {
	if err := s.reconnect(false); err != nil {
		return l, err
	}
	box, err := s.client.Select(name, &imap.SelectOptions{ReadOnly: true}).Wait()
	if err != nil || box.NumMessages == 0 {
		return l, err
	}
	s.mailbox, s.uidValidity = name, box.UIDValidity
	l.count, l.failures = int(box.NumMessages), fetchFailures{}

	// A server has the UIDs in its index, but may need to read a message for its size.
	all, err := s.client.Fetch(imap.UIDSet{{Start: 1}}, &imap.FetchOptions{UID: true}).Collect()
	if err != nil {
		return l, err
	}
	uids := map[imap.UID]bool{}
	for _, m := range all {
		uids[m.UID] = true
	}
	delete(uids, 0)

	options := &imap.FetchOptions{UID: true, Flags: true, InternalDate: true, RFC822Size: true}
	read := func(response *imapclient.FetchMessageData) (imap.UID, error) {
		m, err := response.Collect()
		if err != nil || m.InternalDate.IsZero() { // skip unsolicited flag updates caused by other clients
			return 0, err
		}
		var flags []string
		for _, f := range m.Flags {
			if !strings.EqualFold(string(f), `\Recent`) {
				flags = append(flags, string(f))
			}
		}
		l.messages = append(l.messages, sourceMessage{m.UID, m.RFC822Size, m.InternalDate, mail.FlagsOf(flags...)})
		return m.UID, nil
	}
	const uidsPerCommand = 700 // keeps a command below the 8 KB of RFC 7162
	for some := range slices.Chunk(slices.Sorted(maps.Keys(uids)), uidsPerCommand) {
		if err := s.fetchEach(some, options, read, l.failures); err != nil {
			return l, err
		}
	}
	slices.SortFunc(l.messages, func(a, b sourceMessage) int { return cmp.Compare(a.uid, b.uid) })
	return l, nil
}

// fetchEach passes the responses for some messages to read, which returns the UID that it has dealt with, or 0. If the
// command fails, it repeats it for each half of the rest, until only the failures of single messages remain.
//
// Errors: errSourceLost.
func (s *ImportSource) fetchEach(uids []imap.UID, options *imap.FetchOptions,
	read func(*imapclient.FetchMessageData) (imap.UID, error), failures fetchFailures) error {
	fetch := s.client.Fetch(imap.UIDSetNum(uids...), options)
	rest := slices.Clone(uids)
	var cause error
	for response := fetch.Next(); response != nil; response = fetch.Next() {
		uid, err := read(response)
		cause = cmp.Or(cause, err)
		rest = slices.DeleteFunc(rest, func(u imap.UID) bool { return u == uid })
	}
	cause = cmp.Or(fetch.Close(), cause)
	if cause == nil {
		return nil
	}

	if err := s.reconnect(true); err != nil {
		return err
	}
	if len(uids) == 1 && len(rest) == 1 {
		failures[uids[0]] = cause
		return nil
	}
	for half := range slices.Chunk(rest, max(1, (len(rest)+1)/2)) {
		if err := s.fetchEach(half, options, read, failures); err != nil {
			return err
		}
	}
	return nil
}

// fetchMessages downloads messages, truncating each at maxSize bytes. Expunged messages are absent from both results.
func (s *ImportSource) fetchMessages(list []sourceMessage, maxSize int64) (map[imap.UID][]byte, fetchFailures, error) {
	var uids []imap.UID
	for _, m := range list {
		uids = append(uids, m.uid)
	}
	options := &imap.FetchOptions{UID: true, BodySection: []*imap.FetchItemBodySection{{Peek: true}}}
	found, failures := map[imap.UID][]byte{}, fetchFailures{}
	err := s.fetchEach(uids, options, func(response *imapclient.FetchMessageData) (imap.UID, error) {
		uid, body, err := readFetchResponse(response, maxSize)
		if err != nil || body == nil {
			return 0, err
		}
		found[uid] = body
		return uid, nil
	}, failures)
	return found, failures, err
}

// readFetchResponse reads one FETCH response. body is nil if the response has no body section.
func readFetchResponse(m *imapclient.FetchMessageData, maxSize int64) (uid imap.UID, body []byte, err error) {
	for item := m.Next(); item != nil && err == nil; item = m.Next() {
		switch item := item.(type) {
		case imapclient.FetchItemDataUID:
			uid = item.UID
		case imapclient.FetchItemDataBodySection:
			if item.Literal != nil {
				body = make([]byte, min(item.Literal.Size(), maxSize))
				_, err = io.ReadFull(item.Literal, body)
			}
		}
	}
	return uid, body, err
}
