package mail

import (
	"context"
	netmail "net/mail"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/emersion/go-smtp"

	"granary/core/mail"
	"granary/core/rt"
)

const (
	// A message goes to up to copiesMax recipients at a time, whose copies take up to copiesBytes.
	copiesMax   = 16
	copiesBytes = 1 << 20
	// pathMax bounds an address in an envelope. Senders of bulk mail exceed addressMax.
	pathMax = 900
)

// envelope is the sender and the recipients of a message.
type envelope struct {
	from string
	to   []recipient
	via  string // how it came, in the words of the field Received
}

// recipient is an address as the client gave it, and its user.
type recipient struct {
	address string
	user    *mail.Recipient
}

// delivery is a transaction of SMTP whose recipients are users of the store. go-smtp may reset it while a
// BDAT command is still being read.
type delivery struct {
	server *Server
	via    string
	mu     sync.Mutex
	open   envelope
}

// checkAddress refuses an address that does not fit into a header field.
func checkAddress(address string) error {
	if len(address) > pathMax || strings.ContainsFunc(address, unicode.IsControl) {
		return refusal(553, 1, 3, "the address is too long, or has control characters")
	}
	return nil
}

// quoted returns an address as SMTP and header fields write it. go-smtp has removed its quotes, and without
// them a part of it may pass for another address.
func quoted(address string) string {
	if !strings.Contains(address, "@") { // none, or postmaster
		return address
	}
	path := (&netmail.Address{Address: address}).String()
	return path[1 : len(path)-1]
}

// Mail implements smtp.Session.
func (d *delivery) Mail(from string, _ *smtp.MailOptions) error {
	if err := checkAddress(from); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.open.from, d.open.via = from, d.via
	return nil
}

// Rcpt implements smtp.Session.
func (d *delivery) Rcpt(to string, _ *smtp.RcptOptions) error {
	if err := checkAddress(to); err != nil {
		return err
	}
	s := d.server
	var user *mail.Recipient
	err := s.ask(func(ctx context.Context) (err error) {
		if err = s.Prepare(ctx); err == nil {
			user, err = s.Store.Recipient(ctx, to)
		}
		return err
	})
	if err != nil {
		return s.counted(err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.open.to = append(d.open.to, recipient{to, user})
	return nil
}

// Reset implements smtp.Session.
func (d *delivery) Reset() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.open = envelope{}
}

func (d *delivery) envelope() envelope {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.open
}

// deliver adds a message to the INBOX of each recipient, and tells each answer. Each copy begins with the
// fields Return-Path, Delivered-To (RFC 9228) and Received (RFC 5321 §4.4).
func (s *Server) deliver(ctx context.Context, e envelope, message []byte, tell func(i int, err error)) error {
	tasks := max(1, min(copiesMax, copiesBytes/(1+len(message))))
	received := "Received: " + e.via + ";\r\n\t" + s.Env.Wall().Format(time.RFC1123Z) + "\r\n"
	return rt.Each(ctx, s.Env, "deliver", tasks, len(e.to), func(ctx context.Context, i int) error {
		trace := "Return-Path: <" + quoted(e.from) + ">\r\nDelivered-To: " + quoted(e.to[i].address) +
			"\r\n" + received
		tell(i, s.counted(e.to[i].user.Deliver(ctx, slices.Concat([]byte(trace), message))))
		return nil
	})
}

// counted counts what became of a recipient, and returns the answer.
func (s *Server) counted(err error) error {
	code, _ := mail.Reply(err)
	s.Env.Count("mail_deliveries_total", 1, "status", strconv.Itoa(code))
	return s.reply(err)
}
