package mail

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	netmail "net/mail"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"

	"granary/core/mail"
	"granary/prod/config"
)

// Source is an account at another IMAP server. It is only read: no flag changes there.
type Source struct {
	client *imapclient.Client
	stop   func() bool
}

// ParseSource checks the URL of a source, and adds the usual port. imaps:// begins with TLS; imap:// needs
// STARTTLS beyond loopback.
func ParseSource(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != config.IMAP && u.Scheme != config.IMAPS || u.Hostname() == "" ||
		len(u.Path+u.RawQuery) > 1 {
		return nil, errors.New("want imaps://host or imap://host, with USER@ and :PORT if needed")
	}
	if _, has := u.User.Password(); has {
		return nil, errors.New("leave the password out, since others can see a command line")
	}
	usual := map[string]string{config.IMAP: "143", config.IMAPS: "993"}
	u.Host = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), usual[u.Scheme]))
	return u, nil
}

// OpenSource logs in at a URL of ParseSource. The connection lasts until Close, or until ctx ends.
func OpenSource(ctx context.Context, u *url.URL, user, password string) (*Source, error) {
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
	s := &Source{c, context.AfterFunc(ctx, func() { c.Close() })}
	if err := c.Login(user, password).Wait(); err != nil {
		s.Close()
		return nil, fmt.Errorf("log in at %s as %s: %w", u.Host, user, err)
	}
	// The client writes names as IMAP4rev2 does once the server offers that, although it was not enabled.
	if caps := c.Caps(); caps.Has(imap.CapIMAP4rev1) {
		delete(caps, imap.CapIMAP4rev2)
	}
	return s, nil
}

// Close ends the connection.
func (s *Source) Close() {
	s.stop()
	s.client.Close()
}

// sourceMailbox is a mailbox of a Source.
type sourceMailbox struct {
	there      string // its name
	here       string // its name with our separator, without the prefix of the namespace
	use        string
	subscribed bool
}

// uses are the special uses that an import keeps (RFC 6154).
var uses = []imap.MailboxAttr{imap.MailboxAttrArchive, imap.MailboxAttrDrafts, imap.MailboxAttrJunk,
	imap.MailboxAttrSent, imap.MailboxAttrTrash}

// mailboxes lists the mailboxes that can have messages, by name. If the server lacks LIST-EXTENDED, all count
// as subscribed.
func (s *Source) mailboxes() (list []sourceMailbox, err error) {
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
	all, err := s.client.List("", "*", &imap.ListOptions{ReturnSubscribed: extended,
		ReturnSpecialUse: extended && caps.Has(imap.CapSpecialUse)}).Collect()
	for _, l := range all {
		has := func(a imap.MailboxAttr) bool { return slices.Contains(l.Attrs, a) }
		if has(imap.MailboxAttrNoSelect) || has(imap.MailboxAttrNonExistent) {
			continue
		}
		m := sourceMailbox{there: l.Mailbox, here: localName(strings.TrimPrefix(l.Mailbox, prefix), l.Delim),
			subscribed: !extended || has(imap.MailboxAttrSubscribed)}
		if i := slices.IndexFunc(uses, has); i >= 0 {
			m.use = string(uses[i])
		}
		list = append(list, m)
	}
	slices.SortFunc(list, func(a, b sourceMailbox) int { return cmp.Compare(a.here, b.here) })
	return list, err
}

// localName gives a name our separator. That character becomes a hyphen where it separates nothing.
func localName(name string, separator rune) string {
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

// sourceMessage is a message of the open mailbox of a Source.
type sourceMessage struct {
	uid   imap.UID
	size  int64 // as the server tells it; some only estimate it
	date  time.Time
	flags mail.Flags
	id    string // of messageID
}

// messageID returns the field Message-ID of a header; empty if it has none, or is malformed.
func messageID(header []byte) string {
	m, err := netmail.ReadMessage(bytes.NewReader(header))
	if err != nil {
		return ""
	}
	return m.Header.Get("Message-Id")
}

// open opens a mailbox, and lists its messages in order. count is how many the server says that it has.
func (s *Source) open(name string) (list []sourceMessage, count int, err error) {
	box, err := s.client.Select(name, &imap.SelectOptions{ReadOnly: true}).Wait()
	if err != nil || box.NumMessages == 0 {
		return nil, 0, err
	}
	fetch := s.client.Fetch(imap.UIDSet{{Start: 1}}, &imap.FetchOptions{UID: true, Flags: true,
		InternalDate: true, RFC822Size: true, BodySection: []*imap.FetchItemBodySection{{Peek: true,
			Specifier: imap.PartSpecifierHeader, HeaderFields: []string{"Message-ID"}}}})
	for next := fetch.Next(); next != nil; next = fetch.Next() {
		m, err := next.Collect()
		if err != nil {
			return nil, 0, errors.Join(err, fetch.Close())
		}
		var id string
		for _, section := range m.BodySection {
			id = messageID(section.Bytes)
		}
		var flags []string
		for _, f := range m.Flags {
			if !strings.EqualFold(string(f), `\Recent`) {
				flags = append(flags, string(f))
			}
		}
		if !m.InternalDate.IsZero() { // else it only tells of flags that another client has changed
			list = append(list, sourceMessage{m.UID, m.RFC822Size, m.InternalDate, mail.FlagsOf(flags...),
				id})
		}
	}
	slices.SortFunc(list, func(a, b sourceMessage) int { return cmp.Compare(a.uid, b.uid) })
	return list, int(box.NumMessages), fetch.Close()
}

// read returns the bytes of messages, each cut after most bytes. Those that were expunged are absent.
func (s *Source) read(list []sourceMessage, most int64) (map[imap.UID][]byte, error) {
	var uids imap.UIDSet
	for _, m := range list {
		uids.AddNum(m.uid)
	}
	fetch := s.client.Fetch(uids, &imap.FetchOptions{UID: true,
		BodySection: []*imap.FetchItemBodySection{{Peek: true}}})
	found := map[imap.UID][]byte{}
	for m := fetch.Next(); m != nil; m = fetch.Next() {
		uid, body, err := readMessage(m, most)
		if err != nil {
			return nil, errors.Join(err, fetch.Close())
		}
		if body != nil {
			found[uid] = body
		}
	}
	return found, fetch.Close()
}

// readMessage reads one answer of FETCH. body is nil if it has none.
func readMessage(m *imapclient.FetchMessageData, most int64) (uid imap.UID, body []byte, err error) {
	for item := m.Next(); item != nil && err == nil; item = m.Next() {
		switch item := item.(type) {
		case imapclient.FetchItemDataUID:
			uid = item.UID
		case imapclient.FetchItemDataBodySection:
			if item.Literal != nil {
				body = make([]byte, min(item.Literal.Size(), most))
				_, err = io.ReadFull(item.Literal, body)
			}
		}
	}
	return uid, body, err
}
