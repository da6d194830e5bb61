package mail

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"

	"granary/core/lib/limit"
	"granary/core/mail/mime"
	"granary/prod/internal/config"
)

// relayTimeout is the timeout for one command to the relay. It is well below the five minutes that submission
// clients wait.
const relayTimeout = time.Minute

// relayTransactionsMax limits concurrent transactions at the relay, which also serves other senders. One user
// can use at most half of them.
const relayTransactionsMax = 32

// Relay is the upstream SMTP server to which users' outgoing messages are forwarded.
type Relay struct {
	// URL is smtp://host:port, which requires STARTTLS except on loopback, or smtps://host:port. It may
	// include a user name.
	URL      *url.URL
	Password string // password of the URL's user
}

// dial connects and authenticates to the relay. host is this server's name for EHLO.
func (r *Relay) dial(ctx context.Context, host string) (*smtp.Client, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", r.URL.Host)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	tlsConfig := &tls.Config{ServerName: r.URL.Hostname(), MinVersion: tls.VersionTLS12}
	var c *smtp.Client
	switch {
	case r.URL.Scheme == "smtps":
		c = smtp.NewClient(tls.Client(conn, tlsConfig))
	case config.IsLoopback(r.URL.Host):
		c = smtp.NewClient(conn)
	default:
		c, err = smtp.NewClientStartTLS(namingConn{conn, host}, tlsConfig)
	}
	if err == nil {
		c.CommandTimeout, c.SubmissionTimeout = relayTimeout, storeTimeout
		err = c.Hello(host)
	}

	if user := r.URL.User.Username(); err == nil && user != "" {
		login := sasl.NewPlainClient("", user, r.Password)
		if !c.SupportsAuth(sasl.Plain) {
			login = sasl.NewLoginClient(user, r.Password)
		}
		err = c.Auth(login)
	}
	if err != nil {
		conn.Close()
	}
	return c, err
}

// namingConn puts this server's name into the greeting before STARTTLS, in which go-smtp always says "localhost". Some
// relays hang up on that.
type namingConn struct {
	net.Conn
	host string
}

// Write relies on go-smtp writing each command at once.
func (c namingConn) Write(p []byte) (int, error) {
	if string(p) != "EHLO localhost\r\n" {
		return c.Conn.Write(p)
	}
	_, err := fmt.Fprintf(c.Conn, "EHLO %s\r\n", c.host)
	return len(p), err
}

// relayTransaction forwards one submission to the relay. The relay's replies to MAIL, RCPT and DATA are
// passed through to the user.
type relayTransaction struct {
	*Relay
	host   string
	slots  *limit.Semaphore
	client atomic.Pointer[relayClient] // nil outside a transaction
}

// relayClient is a connection to the relay, together with the function that releases its transaction slot.
type relayClient struct {
	*smtp.Client
	release func()
	hasUTF8 bool // the relay supports SMTPUTF8
}

// formatAddress returns an address for a command, or a permanent error if the relay cannot carry it.
func (c *relayClient) formatAddress(address string) (string, error) {
	address = mime.WithASCIIDomain(address)
	if !c.hasUTF8 && !mime.IsASCII(address) {
		return "", smtpError(553, 6, 7, "the server for outgoing mail supports only ASCII addresses")
	}
	return quoteAddress(address), nil
}

var errNoTransaction = errors.New("the relay transaction has ended")

func (r *relayTransaction) begin(ctx context.Context, user, from string, o *smtp.MailOptions) error {
	r.abort()
	client := limit.Client{Credential: user}
	if !r.slots.TryAcquireShare(client, 1) {
		return smtpError(452, 4, 5, "too many outgoing messages in progress: try again later")
	}
	release := func() { r.slots.Release(client, 1) }
	c, err := r.dial(ctx, r.host)
	if err != nil { // not wrapped, so that the relay rejecting our login does not bounce the message
		release()
		return fmt.Errorf("relay %s: %v", r.URL.Host, err)
	}
	hasUTF8, _ := c.Extension("SMTPUTF8") // some clients ask for it even for ASCII mail
	relay := &relayClient{c, release, hasUTF8}
	r.client.Store(relay)
	if from, err = relay.formatAddress(from); err == nil {
		err = c.Mail(from, &smtp.MailOptions{Size: o.Size, UTF8: o.UTF8 && hasUTF8})
	}
	if err != nil {
		r.abort()
	}
	return err
}

func (r *relayTransaction) addRecipient(to string) error {
	c := r.client.Load()
	if c == nil {
		return errNoTransaction
	}
	if err := checkAddress(to); err != nil {
		return err
	}
	to, err := c.formatAddress(to)
	if err != nil {
		return err
	}
	return c.Rcpt(to, nil)
}

func (r *relayTransaction) sendMessage(message []byte) error {
	c := r.client.Swap(nil)
	if c == nil {
		return errNoTransaction
	}
	defer c.release()
	defer c.Close()
	defer time.AfterFunc(clientTimeout, func() { c.Close() }).Stop() // go-smtp sets no write deadline

	w, err := c.Data()
	if err != nil {
		return err
	}
	if _, err := w.Write(message); err != nil {
		return err
	}
	if err := w.Close(); err != nil {
		return err
	}
	c.Quit() // the relay has accepted the message, so ignore errors
	return nil
}

// abort abandons the current relay transaction, if there is one.
func (r *relayTransaction) abort() {
	if c := r.client.Swap(nil); c != nil {
		c.Close()
		c.release()
	}
}
