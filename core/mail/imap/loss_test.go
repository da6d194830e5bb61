package imap_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/mail/imap"
	"granary/core/rt/outbound"
)

// outage is an endpoint that can be out of reach.
type outage struct {
	outbound.Client
	down bool
}

func (o *outage) Do(r *http.Request) (*http.Response, error) {
	if o.down {
		return (&faulty{}).Do(r)
	}
	return o.Client.Do(r)
}

// After an outage, a server's cached flags may be stale, so it must not expunge based on them.
func TestExpungeSparesWhatWasUndeleted(t *testing.T) {
	c := newCluster(t)
	config := c.MailConfig(c.Env, 1, c.Key)
	k2v := &outage{Client: config.K2V.HTTP}
	config.K2V.HTTP = k2v
	c.servers[1] = imap.New(c.Env, c.StartMailServer(c.Env, config), imap.Options{})
	c.do(t, func(ctx context.Context) {
		a, b := c.login(ctx, 0), c.login(ctx, 1)
		a.ask("SELECT INBOX")
		for _, command := range []string{"EXPUNGE", "UID EXPUNGE 1:*", "CLOSE"} {
			a.ask(`APPEND INBOX (\Deleted) ` + literal("kept") + ` (\Deleted) ` + literal("gone"))
			b.ask("SELECT INBOX")
			_ = c.Env.Sleep(ctx, time.Second)
			k2v.down = true
			a.ask(`STORE 1 +FLAGS \Seen`) // ends the poll that is under way
			_ = c.Env.Sleep(ctx, 10*time.Second)
			a.ask(`STORE 1 -FLAGS \Deleted`)
			k2v.down = false
			wantEnd(t, b.ask(command), "t OK")
			got := a.ask("STATUS INBOX (MESSAGES DELETED)")
			if !strings.Contains(got, "MESSAGES 1 DELETED 0") {
				t.Errorf("after %s: %q", command, got)
			}
			a.ask("UID MOVE 1:* Trash")
		}
	})
}

// A client may pipeline a command that uses $ before it receives the response to its SEARCH (RFC 5182 §2.1).
func TestRejectedSearchClearsSavedResult(t *testing.T) {
	c := newCluster(t)
	c.do(t, func(ctx context.Context) {
		a := c.login(ctx, 0)
		a.ask("APPEND INBOX " + literal("x") + "\r\nt SELECT INBOX")
		for _, keys := range []string{strings.Repeat(" SEEN", 3000), " TEXT {2000000}"} {
			a.ask("SEARCH RETURN (SAVE) ALL")
			wantEnd(t, a.ask("SEARCH RETURN (SAVE)"+keys), "t NO [LIMIT]")
			if got := a.ask(`STORE $ +FLAGS \Deleted`); strings.Contains(got, "FETCH") {
				t.Errorf("the result before was used: %q", got)
			}
			a.ask(`STORE 1 FLAGS ()`)
		}
	})
}

// A bare LF in a binary literal is data and must not be converted to CRLF (RFC 3516).
func TestBinaryAppendKeepsItsBytes(t *testing.T) {
	c := newCluster(t)
	c.do(t, func(ctx context.Context) {
		a := c.login(ctx, 0)
		a.ask("APPEND INBOX ~" + literal("Content-Transfer-Encoding: binary\r\n\r\n\x01\n\x02"))
		if got := a.ask("SELECT INBOX\r\nt FETCH 1 BINARY.PEEK[1]"); !strings.Contains(got, "\n\x01\n\x02)") {
			t.Errorf("got %q", got[strings.LastIndex(got, "* "):])
		}
	})
}
