package integration

import (
	"bufio"
	"compress/flate"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"
	"github.com/google/go-cmp/cmp"

	"granary/core/api/audit"
	"granary/prod/internal/config"
	"granary/prod/internal/mail"
)

// codeOf returns the response code of a refusal, or the error's text.
func codeOf(err error) string {
	if refused := new(imap.Error); errors.As(err, &refused) {
		return string(refused.Code)
	}
	return fmt.Sprint(err)
}

// TestRemotePasswordRequiresTLS checks rule 1: a remote client's password is accepted only over implicit TLS
// or after STARTTLS.
func TestRemotePasswordRequiresTLS(t *testing.T) {
	r := newRig(t, nil)
	if err := imapclient.New(r.dial(config.IMAP, far), nil).Login(alice, password).Wait(); err == nil {
		t.Error("IMAP took a password without TLS")
	}
	for _, c := range []*imapclient.Client{
		must(imapclient.NewStartTLS(r.dial(config.IMAP, far), &imapclient.Options{TLSConfig: r.trust})),
		imapclient.New(tls.Client(r.dial(config.IMAPS, far), r.trust), nil),
	} {
		if err := c.Login(alice, password).Wait(); err != nil {
			t.Error(err)
		}
	}

	conn := r.dial(config.Submission, far)
	s := r.smtp(conn, "EHLO")
	s.say(authPlainCommand(alice, password), 538)
	s.say("STARTTLS", 220)
	s = newLineConn(t, tls.Client(conn, r.trust))
	s.say("EHLO client", 250)
	s.say(authPlainCommand(alice, password), 235)
	r.smtp(tls.Client(r.dial(config.Submissions, far), r.trust), "EHLO").say(authPlainCommand(alice, password), 235)
}

// TestFailedLoginsLimitedPerClient checks rule 2: after ten wrong passwords, a client IP address is blocked
// on every protocol, while other addresses and other local users are not. Every attempt is recorded in the
// audit log.
func TestFailedLoginsLimitedPerClient(t *testing.T) {
	entries := make(chan audit.Entry, 100)
	r := newRig(t, func(c *mail.Config) { c.Audit = func(e audit.Entry) { entries <- e } })
	login := func(from, user, password, want string, status int) {
		t.Helper()
		c := imapclient.New(tls.Client(r.dial(config.IMAPS, from), r.trust), nil)
		if got := codeOf(c.Login(user, password).Wait()); got != want {
			t.Fatalf("%s from %s: %s, want %s", user, from, got, want)
		}
		e := <-entries
		e.Error = ""
		if diff := cmp.Diff(audit.Entry{
			API:       "imap",
			From:      from + ":1",
			Key:       user,
			Operation: "Login",
			Verified:  status == 200,
			Status:    status,
		}, e); diff != "" {
			t.Fatal(diff)
		}
	}
	for _, from := range []string{far, near} {
		for range 10 {
			s := r.smtp(tls.Client(r.dial(config.Submissions, from), r.trust), "EHLO")
			s.say(authPlainCommand(alice, "wrong"), 535)
			if e := <-entries; e.API != "submission" || e.Status != 401 {
				t.Fatalf("%+v", e)
			}
		}
		login(from, alice, password, "UNAVAILABLE", 429)
	}
	login(far, bob, password, "UNAVAILABLE", 429)
	login(near, bob, password, "<nil>", 200)
	login("192.0.2.2", alice, password, "<nil>", 200)
}

// TestLoggedInConnIsNotEvicted checks that unauthenticated connections cannot evict an authenticated
// connection.
func TestLoggedInConnIsNotEvicted(t *testing.T) {
	r := newRig(t, nil)
	addr := r.listen(config.IMAP, near, 4)
	c := imapclient.New(r.connect(addr), nil)
	if err := c.Login(alice, password).Wait(); err != nil {
		t.Fatal(err)
	}
	first := r.connect(addr)
	for range 8 {
		must(bufio.NewReader(r.connect(addr)).ReadString('\n'))
	}
	if _, err := io.ReadAll(first); err != nil {
		t.Errorf("the first stranger was not evicted: %v", err)
	}
	if err := c.Noop().Wait(); err != nil {
		t.Error(err)
	}
}

// runCancelableIO reads lines up to one with a prefix, and returns them.
func runCancelableIO(t *testing.T, in *bufio.Reader, prefix string) string {
	t.Helper()
	var text strings.Builder
	for {
		line, err := in.ReadString('\n')
		if text.WriteString(line); err != nil {
			t.Fatalf("no %q in %.200q: %v", prefix, text.String(), err)
		}
		if strings.HasPrefix(line, prefix) {
			return text.String()
		}
	}
}

// dialCompressed returns a connection that is logged in and compressed, and what it reads.
func dialCompressed(r *rig) (net.Conn, *bufio.Reader) {
	c := r.dial(config.IMAP, near)
	in := bufio.NewReader(c)
	fmt.Fprintf(c, "a LOGIN %s %s\r\nb COMPRESS DEFLATE\r\n", alice, password)
	runCancelableIO(r.T, in, "b OK")
	return c, bufio.NewReader(flate.NewReader(in))
}

// TestCompress checks that an independent decompressor reads the responses as one stream although connections
// share compressors, and that commands may end with zlib's partial flush.
func TestCompress(t *testing.T) {
	r := newRig(t, nil)
	text := "Subject: long\r\n\r\n" + strings.Repeat("the same line again\r\n", 10_000)
	r.smtp(r.dial(config.LMTP, near), "LHLO").send("", alice, text, 250)
	c, in := dialCompressed(r)
	partial, partialIn := dialCompressed(r)
	w := must(flate.NewWriter(c, flate.DefaultCompression))
	for _, noop := range []struct{ tag, deflated string }{
		{tag: "c", deflated: "\x4a\x56\xf0\xf3\xf7\x0f\xe0\xe5\x02\x08"},
		{tag: "d", deflated: "\xa0\x14\x28\x0d\x10"},
	} {
		fmt.Fprint(w, "s SELECT INBOX\r\nf FETCH 1 BODY.PEEK[]\r\n")
		w.Flush()
		if !strings.Contains(runCancelableIO(t, in, "f OK"), text) {
			t.Error("the message is not in the answer")
		}
		io.WriteString(partial, noop.deflated)
		runCancelableIO(t, partialIn, noop.tag+" OK")
	}
}

// TestStopSendsBye checks that a stopping server notifies its waiting clients.
func TestStopSendsBye(t *testing.T) {
	r := newRig(t, nil)
	c, lmtp := r.dial(config.IMAP, near), r.smtp(r.dial(config.LMTP, near), "LHLO")
	in := bufio.NewReader(c)
	fmt.Fprintf(c, "a LOGIN %s %s\r\nb SELECT INBOX\r\nc IDLE\r\n", alice, password)
	runCancelableIO(t, in, "+")
	if err := r.server.Stop(t.Context()); err != nil {
		t.Error(err)
	}
	runCancelableIO(t, in, "* BYE")
	lmtp.want(421)
}
