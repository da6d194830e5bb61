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
	"granary/prod/config"
)

// relayMax is how long a relay may take for a command. Clients of submission wait five minutes.
const relayMax = time.Minute

// relayedMax bounds the transactions at the relay, which also takes mail from others. One user gets half.
const relayedMax = 32

// Relay is the SMTP server that takes the messages of users.
type Relay struct {
	// URL is smtp://host:port, which needs STARTTLS beyond loopback, or smtps://host:port. It may have a
	// user.
	URL      *url.URL
	Password string // of that user
}

// dial connects and logs in. host is the name of this server.
func (r *Relay) dial(ctx context.Context, host string) (*smtp.Client, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", r.URL.Host)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	verified := &tls.Config{ServerName: r.URL.Hostname(), MinVersion: tls.VersionTLS12}
	var c *smtp.Client
	switch {
	case r.URL.Scheme == "smtps":
		c = smtp.NewClient(tls.Client(conn, verified))
	case config.IsLoopback(r.URL.Host):
		c = smtp.NewClient(conn)
	default:
		c, err = smtp.NewClientStartTLS(conn, verified)
	}
	if err == nil {
		c.CommandTimeout, c.SubmissionTimeout = relayMax, storeMax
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

// relaying is a transaction at a relay. The user gets the relay's own answers to sender, recipients and
// message.
type relaying struct {
	*Relay
	host   string
	places *limit.Semaphore
	client atomic.Pointer[relayClient] // nil outside of a transaction
}

// relayClient is a connection to the relay, with its place.
type relayClient struct {
	*smtp.Client
	release func()
}

var errNoTransaction = errors.New("the transaction at the relay has ended")

func (r *relaying) begin(ctx context.Context, user, from string, o *smtp.MailOptions) error {
	r.end()
	client := limit.Client{Credential: user}
	if !r.places.TryShare(client, 1) {
		return refusal(452, 4, 5, "too many messages are being sent: try again")
	}
	release := func() { r.places.Release(client, 1) }
	c, err := r.dial(ctx, r.host)
	if err != nil { // not wrapped: a refusal of our login is no reason to refuse the message for good
		release()
		return fmt.Errorf("relay %s: %v", r.URL.Host, err)
	}
	r.client.Store(&relayClient{c, release})
	if err = c.Mail(quoted(from), &smtp.MailOptions{Size: o.Size, UTF8: o.UTF8}); err != nil {
		r.end()
	}
	return err
}

func (r *relaying) add(to string) error {
	c := r.client.Load()
	if c == nil {
		return errNoTransaction
	}
	if err := checkAddress(to); err != nil {
		return err
	}
	return c.Rcpt(quoted(to), nil)
}

func (r *relaying) send(message []byte) error {
	c := r.client.Swap(nil)
	if c == nil {
		return errNoTransaction
	}
	defer c.release()
	defer c.Close()
	defer time.AfterFunc(clientMax, func() { c.Close() }).Stop() // go-smtp writes without a deadline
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
	c.Quit() // the relay has the message, whatever it answers
	return nil
}

// end abandons the transaction, if there is one.
func (r *relaying) end() {
	if c := r.client.Swap(nil); c != nil {
		c.Close()
		c.release()
	}
}
