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
	"granary/core/mail/mime"
)

const (
	// A message is delivered to at most deliveryConcurrency recipients at a time, and to fewer if their
	// copies would total more than deliveryBytesMax.
	deliveryConcurrency = 16
	deliveryBytesMax    = 1 << 20
	// pathMax is the maximum length of an envelope address. It is larger than addressMax, which bulk senders
	// exceed.
	pathMax = 900
)

// envelope is the SMTP envelope of a message: its sender and recipients.
type envelope struct {
	from string
	to   []recipient
	via  string // the clauses for the Received field
}

// recipient pairs an address, as given in RCPT TO, with the user that it resolves to.
type recipient struct {
	address string
	user    *mail.Recipient
}

// localTransaction is an SMTP or LMTP transaction whose recipients are users of this store. It needs a mutex
// because go-smtp may reset it while a BDAT command is still being read.
type localTransaction struct {
	server  *Server
	via     string
	mu      sync.Mutex
	current envelope
}

// checkAddress rejects an address that cannot be written safely into a header field.
func checkAddress(address string) error {
	if len(address) > pathMax || strings.ContainsFunc(address, unicode.IsControl) {
		return smtpError(553, 1, 3, "the address is too long or contains control characters")
	}
	return nil
}

// quoteAddress formats an address for SMTP commands and header fields. It restores the quotes that go-smtp
// strips, without which part of the address could be mistaken for a different address.
func quoteAddress(address string) string {
	if !strings.Contains(address, "@") { // the null sender, or postmaster
		return address
	}
	path := (&netmail.Address{Address: address}).String()
	return path[1 : len(path)-1]
}

// Mail implements smtp.Session.
func (t *localTransaction) Mail(from string, _ *smtp.MailOptions) error {
	if err := checkAddress(from); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current.from, t.current.via = from, t.via
	return nil
}

// Rcpt implements smtp.Session.
func (t *localTransaction) Rcpt(to string, _ *smtp.RcptOptions) error {
	if err := checkAddress(to); err != nil {
		return err
	}
	s := t.server
	var user *mail.Recipient
	err := s.runAsNodeTask(func(ctx context.Context) (err error) {
		if err = s.Prepare(ctx); err == nil {
			user, err = s.Store.Recipient(ctx, to)
		}
		return err
	})
	if err != nil {
		return s.countDeliveryResult(err)
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.current.to = append(t.current.to, recipient{to, user})
	return nil
}

// Reset implements smtp.Session.
func (t *localTransaction) Reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current = envelope{}
}

func (t *localTransaction) currentEnvelope() envelope {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.current
}

// deliverToAll gives each user among the recipients one copy of a message. It calls report, possibly
// concurrently, with the SMTP reply for each recipient e.to[i]. The failure of one recipient does not affect
// the others, and is not returned.
func (s *Server) deliverToAll(ctx context.Context, e envelope, message []byte, report func(i int, err error)) error {
	// Each copy begins with its own Return-Path, Delivered-To (RFC 9228) and Received (RFC 5321 §4.4) fields.
	// It is built only when its turn comes, and large messages get fewer tasks, which bounds the memory.
	tasks := max(1, min(deliveryConcurrency, deliveryBytesMax/(1+len(message))))
	received := "Received: " + e.via + ";\r\n\t" + s.Env.Wall().Format(time.RFC1123Z) + "\r\n"
	withTrace := func(i int, text []byte) []byte {
		return slices.Concat([]byte("Return-Path: <"+quoteAddress(e.from)+">\r\nDelivered-To: "+
			quoteAddress(e.to[i].address)+"\r\n"+received), text)
	}

	users := make([]*mail.Recipient, len(e.to))
	for i, to := range e.to {
		users[i] = to.user
	}

	// A success is reported only once the copy is stored, because the sender then discards the message. Each
	// task sets a different element of delivered, which therefore needs no lock.
	delivered := make([]bool, len(e.to))
	err := s.Store.DeliverAll(ctx, users, tasks, func(i int) []byte { return withTrace(i, message) },
		func(i int, err error) {
			delivered[i] = err == nil
			report(i, s.countDeliveryResult(err))
		})

	// Vacation replies follow all deliveries, so that a slow relay delays none. A recipient whose delivery has
	// failed sends no reply, since the message will be retried or bounced.
	header := message[:mime.HeaderSize(message)]
	for i, to := range e.to {
		if delivered[i] {
			s.sendVacationReply(ctx, e.from, to, withTrace(i, header))
		}
	}
	return err
}

// countDeliveryResult counts a recipient's result in the delivery metric and returns the SMTP reply for it.
func (s *Server) countDeliveryResult(err error) error {
	code, _ := mail.SMTPReply(err)
	s.Env.Count("mail_deliveries_total", 1, "status", strconv.Itoa(code))
	return s.toSMTPError(err)
}
