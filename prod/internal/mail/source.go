package mail

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"

	"granary/core/mail"
	"granary/prod/internal/config"
)

// ImportSource is an account on another IMAP server. Access is read-only and changes no flags there.
type ImportSource struct {
	client *imapclient.Client
	stop   func() bool
}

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
	dial := imapclient.DialStartTLS
	if u.Scheme == config.IMAPS {
		dial = imapclient.DialTLS
	} else if config.IsLoopback(u.Host) {
		dial = imapclient.DialInsecure
	}

	c, err := dial(u.Host, &imapclient.Options{TLSConfig: &tls.Config{ServerName: u.Hostname()}})
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", u.Host, err)
	}

	s := &ImportSource{c, context.AfterFunc(ctx, func() { c.Close() })}
	if err := c.Login(user, password).Wait(); err != nil {
		s.Close()
		return nil, fmt.Errorf("log in to %s as %s: %w", u.Host, user, err)
	}

	// If the server advertises IMAP4rev2, the client library encodes mailbox names for it even though it was
	// never enabled. Hide the capability.
	if caps := c.Caps(); caps.Has(imap.CapIMAP4rev1) {
		delete(caps, imap.CapIMAP4rev2)
	}
	return s, nil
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
}

// specialUses lists the special-use attributes that an import preserves (RFC 6154).
var specialUses = []imap.MailboxAttr{imap.MailboxAttrArchive, imap.MailboxAttrDrafts, imap.MailboxAttrJunk,
	imap.MailboxAttrSent, imap.MailboxAttrTrash}

// listMailboxes returns the selectable mailboxes, sorted by local name. If the server does not support
// LIST-EXTENDED, all are treated as subscribed.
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
			subscribed: !extended || has(imap.MailboxAttrSubscribed),
		}
		if i := slices.IndexFunc(specialUses, has); i >= 0 {
			m.specialUse = string(specialUses[i])
		}
		list = append(list, m)
	}
	slices.SortFunc(list, func(a, b sourceMailbox) int { return cmp.Compare(a.localName, b.localName) })
	return list, err
}

// localMailboxName converts a mailbox name to the local hierarchy delimiter. Where the local delimiter occurs as an
// ordinary character, it is replaced by a hyphen.
func localMailboxName(name string, separator rune) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == separator:
			return rune(mail.Separator[0])
		case string(r) == mail.Separator:
			return '-'
		}
		return r
	}, name)
}

// sourceMessage describes a message in the selected mailbox of an ImportSource.
type sourceMessage struct {
	uid   imap.UID
	size  int64 // as reported by the server; may be an estimate
	date  time.Time
	flags mail.Flags
}

// listMessages selects a mailbox read-only and lists its messages in UID order. count is the number of
// messages that the server reported.
func (s *ImportSource) listMessages(name string) (list []sourceMessage, count int, err error) {
	box, err := s.client.Select(name, &imap.SelectOptions{ReadOnly: true}).Wait()
	if err != nil || box.NumMessages == 0 {
		return nil, 0, err
	}

	fetch := s.client.Fetch(imap.UIDSet{{Start: 1}}, &imap.FetchOptions{
		UID:          true,
		Flags:        true,
		InternalDate: true,
		RFC822Size:   true,
	})
	for next := fetch.Next(); next != nil; next = fetch.Next() {
		m, err := next.Collect()
		if err != nil {
			return nil, 0, errors.Join(err, fetch.Close())
		}

		var flags []string
		for _, f := range m.Flags {
			if !strings.EqualFold(string(f), `\Recent`) {
				flags = append(flags, string(f))
			}
		}

		if !m.InternalDate.IsZero() { // skip unsolicited flag updates caused by other clients
			list = append(list, sourceMessage{m.UID, m.RFC822Size, m.InternalDate, mail.FlagsOf(flags...)})
		}
	}
	slices.SortFunc(list, func(a, b sourceMessage) int { return cmp.Compare(a.uid, b.uid) })
	return list, int(box.NumMessages), fetch.Close()
}

// fetchMessages downloads messages, truncating each at maxSize bytes. Expunged messages are absent from the
// result.
func (s *ImportSource) fetchMessages(list []sourceMessage, maxSize int64) (map[imap.UID][]byte, error) {
	var uids imap.UIDSet
	for _, m := range list {
		uids.AddNum(m.uid)
	}
	fetch := s.client.Fetch(uids, &imap.FetchOptions{
		UID:         true,
		BodySection: []*imap.FetchItemBodySection{{Peek: true}},
	})
	found := map[imap.UID][]byte{}
	for m := fetch.Next(); m != nil; m = fetch.Next() {
		uid, body, err := readFetchResponse(m, maxSize)
		if err != nil {
			return nil, errors.Join(err, fetch.Close())
		}
		if body != nil {
			found[uid] = body
		}
	}
	return found, fetch.Close()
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
