package integration

import (
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"
	"github.com/google/go-cmp/cmp"

	"granary/prod/internal/config"
	"granary/prod/internal/mail"
)

const note = "From: " + alice + "\r\nSubject: note\r\n\r\ntext\r\n"

// dateAndID holds the fields that submission adds if they are missing, and letter is a note that has them.
const (
	dateAndID = "Date: 1 Feb 2025 10:00 +0100\r\nMessage-ID: <1@example.org>\r\n"
	letter    = dateAndID + note
)

func encodeBase64(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }

func authPlainCommand(user, password string) string {
	return "AUTH PLAIN " + encodeBase64("\x00"+user+"\x00"+password)
}

// deliveredMessage returns a message as its recipient gets it.
func deliveredMessage(from, to, via, message string) string {
	return "Return-Path: <" + from + ">\r\nDelivered-To: " + to + "\r\nReceived: " + via +
		"; DATE\r\n" + message
}

const byLMTP = "from [127.0.0.1] by test with LMTP"

var date = regexp.MustCompile(`\r\n\t\w{3}, \d\d \w{3} \d{4} [\d:]{8} \+0000`)

func (r *rig) wantInbox(user string, want ...string) {
	r.Helper()
	if diff := cmp.Diff(want, r.inbox(user)); diff != "" {
		r.Errorf("the mail of %s (-want +got):\n%.2000s", user, diff)
	}
}

// TestLMTP checks that each recipient gets a separate reply and a separate copy, and that long lines are
// accepted.
func TestLMTP(t *testing.T) {
	r := newRig(t, nil)
	if err := r.store.SetQuota(t.Context(), bob, 1000); err != nil {
		t.Fatal(err)
	}
	long := note + strings.Repeat("x", 100_000) + "\r\n"
	l := r.smtp(r.dial(config.LMTP, near), "LHLO")
	l.send("carol@example.net", bob+" alice+list@example.org", long, 452, 250)
	l.send("", bob, note, 250)
	r.wantInbox(alice, deliveredMessage("carol@example.net", "alice+list@example.org", byLMTP, long))
	r.wantInbox(bob, deliveredMessage("", bob, byLMTP, note))
}

// TestReturnPathMatchesSender checks that Return-Path holds the sender as given, even if it is long, and
// never a rejected sender.
func TestReturnPathMatchesSender(t *testing.T) {
	r := newRig(t, nil)
	l := r.smtp(r.dial(config.LMTP, near), "LHLO")
	const quoted = `"carol > dave"@example.net`
	long := strings.Repeat("x", 300) + "@example.net"
	l.say("MAIL FROM:<"+quoted+">", 250)
	l.say("RCPT TO:<"+alice+">", 250)
	l.say("MAIL FROM:<\"a\rb\"@example.net>", 553)
	l.say("DATA", 354)
	l.say(note+".", 250)
	r.wantInbox(alice, deliveredMessage(quoted, alice, byLMTP, note))
	l.send(long, bob, note, 250)
	r.wantInbox(bob, deliveredMessage(long, bob, byLMTP, note))
}

// TestLMTPAcceptsOnlyConfiguredNetworks checks rule 3: a remote mail server can deliver only from a
// configured network.
func TestLMTPAcceptsOnlyConfiguredNetworks(t *testing.T) {
	r := newRig(t, func(c *mail.Config) { c.LMTPFrom = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")} })
	r.smtp(r.dial(config.LMTP, "10.0.0.7"), "LHLO").send("", alice, note, 250)
	l := newLineConn(t, r.dial(config.LMTP, far))
	l.want(421)
	if line, err := l.ReadLine(); err != io.EOF {
		t.Errorf("after the refusal: %q, %v", line, err)
	}
}

// The announced SIZE applies to a message as it is sent, whatever the server adds to its header.
func TestAnnouncedSizeIsAccepted(t *testing.T) {
	r := newRig(t, nil)
	ofSize := func(size int) string {
		text := note + strings.Repeat("a line\r\n", (size-len(note))/8-1)
		return text + strings.Repeat("x", size-len(text)-2) + "\r\n"
	}
	l := r.smtp(r.dial(config.LMTP, near), "LHLO")
	longSender := strings.Repeat("x", 880) + "@example.net"
	l.send(longSender, alice, ofSize(messageMax), 250)
	l.send("", alice, ofSize(messageMax+1), 552)
	r.wantInbox(alice, deliveredMessage(longSender, alice, byLMTP, ofSize(messageMax)))

	s := r.smtp(r.dial(config.Submission, near), "EHLO")
	s.say(authPlainCommand(alice, password), 235)
	s.send(alice, bob, ofSize(messageMax-1), 250) // see bench/findings/go-smtp-refuses-announced-size.sh
	s.send(alice, bob, ofSize(messageMax+1), 552)
}

// TestOnlyPermanentErrorsBounce checks rule 4: only an unknown recipient or an oversized message is rejected
// permanently.
func TestOnlyPermanentErrorsBounce(t *testing.T) {
	r := newRig(t, nil)
	l := r.smtp(r.dial(config.LMTP, near), "LHLO")
	l.send("", alice, note+strings.Repeat("a line\r\n", messageMax/8), 552)
	l.say("MAIL FROM:<>", 250)
	l.say("RCPT TO:<nobody@example.org>", 550)
	l.say("RCPT TO:<"+alice+">", 250)
	r.down.Store(true)
	l.say("RCPT TO:<nobody@example.org>", 451)
	l.say("DATA", 354)
	l.say(note+".", 451)
	r.down.Store(false)
	l.send("", alice, note, 250)

	for _, cut := range []string{"DATA\r\n" + note, "BDAT 1000 LAST\r\n" + note} {
		c := r.dial(config.LMTP, near)
		l := r.smtp(c, "LHLO")
		l.say("MAIL FROM:<>", 250)
		l.say("RCPT TO:<"+alice+">", 250)
		l.say(cut)
		c.(*net.TCPConn).CloseWrite()
		if answers := must(io.ReadAll(l.R)); strings.Contains(string(answers), "250 ") {
			t.Errorf("%.14q was cut off: %s", cut, answers)
		}
	}
	r.wantInbox(alice, deliveredMessage("", alice, byLMTP, note))
}

// TestSubmissionRequiresOwnAddress checks rule 5: a user must authenticate and own both the envelope sender
// and the From address. Without a relay, users can still send to each other.
func TestSubmissionRequiresOwnAddress(t *testing.T) {
	r := newRig(t, nil)
	if err := r.store.AddAlias(t.Context(), alice, "info@example.org"); err != nil {
		t.Fatal(err)
	}
	s := r.smtp(r.dial(config.Submission, near), "EHLO")
	s.say("MAIL FROM:<"+alice+">", 530)
	s.say("AUTH PLAIN "+encodeBase64(bob+"\x00"+alice+"\x00"+password), 535)
	s.say("AUTH LOGIN", 334)
	s.say(encodeBase64(alice), 334)
	s.say(encodeBase64(password), 235)
	s.say("MAIL FROM:<"+bob+">", 550)
	for _, header := range []string{"From: " + bob, "From: " + alice + ", " + bob, "Subject: no author",
		"From: " + alice + "\r\nFrom: " + bob, "From : " + bob + "\r\nFrom: " + alice} {
		s.send(alice, bob, header+"\r\n\r\ntext\r\n", 550)
	}
	s.send(alice, bob, strings.Repeat("Comments: a\r\n", 21_000)+note, 552)
	s.say("MAIL FROM:<"+alice+">", 250)
	s.say("RCPT TO:<carol@example.net>", 550)
	s.say("RSET", 250)
	text := dateAndID + "From: =?koi8-r?b?4czJ08E=?= <info@example.org>\r\n\r\ntext\r\n"
	s.send("info@example.org", bob, text, 250)
	r.wantInbox(bob, deliveredMessage("info@example.org", bob, "by test with ESMTPA", text))

	s.say("MAIL FROM:<"+alice+">", 250)
	s.say("RCPT TO:<"+bob+">", 250)
	account := must(r.store.Login(t.Context(), alice, password))
	defer account.Close()
	must(account.RotateRootKey(t.Context(), "another password"))
	s.say("DATA", 354)
	s.say(text+".", 530) // the password has ended since MAIL
}

// relay is an SMTP server with one login, which knows no nobody.
type relay struct {
	got    chan string
	secret string
	said   string
}

func (r *relay) AuthMechanisms() []string { return []string{sasl.Plain} }
func (r *relay) Reset()                   {}
func (r *relay) Logout() error            { return nil }

func (r *relay) Auth(string) (sasl.Server, error) {
	return sasl.NewPlainServer(func(_, user, password string) error {
		if r.said = user; password != r.secret {
			return smtp.ErrAuthFailed
		}
		return nil
	}), nil
}

func (r *relay) Mail(from string, _ *smtp.MailOptions) error {
	r.said += " from " + from
	return nil
}

func (r *relay) Rcpt(to string, _ *smtp.RcptOptions) error {
	if strings.HasPrefix(to, "nobody") {
		return &smtp.SMTPError{Code: 554, Message: "not there"}
	}
	r.said += " to " + to
	return nil
}

func (r *relay) Data(in io.Reader) error {
	text, err := io.ReadAll(in)
	r.got <- r.said + "\n" + string(text)
	return err
}

// TestRelay checks that submitted messages reach the relay, that its replies reach the user, and that a relay
// failure does not bounce mail.
func TestRelay(t *testing.T) {
	got, secrets := make(chan string, 1), make(chan string, 1)
	far := smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) {
		return &relay{got: got, secret: <-secrets}, nil
	}))
	far.AllowInsecureAuth = true
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	go far.Serve(l)
	r := newRig(t, func(c *mail.Config) {
		c.Relay = &mail.Relay{URL: must(url.Parse("smtp://granary@" + l.Addr().String())), Password: "secret"}
	})
	s := r.smtp(r.dial(config.Submission, near), "EHLO")
	s.say(authPlainCommand(alice, password), 235)
	secrets <- "secret"
	s.say("MAIL FROM:<"+alice+"> SMTPUTF8", 250) // which the relay lacks
	s.say("RCPT TO:<zoë@example.net>", 553)
	s.say("RCPT TO:<nobody@example.net>", 554)
	s.say("RCPT TO:<carol@example.net>", 250)
	s.say("DATA", 354)
	s.say(letter+"..dot\r\n.", 250)
	if text, want := <-got, "granary from "+alice+" to carol@example.net\n"+letter+".dot\r\n"; text != want {
		t.Errorf("the relay got %q, want %q", text, want)
	}
	secrets <- "secret"
	const from, to = `"alice+a b"@example.org`, `"c>d"@example.net`
	s.send(from, to, letter, 250)
	if text, want := <-got, "granary from alice+a b@example.org to c>d@example.net\n"+letter; text != want {
		t.Errorf("the relay got %q, want %q", text, want)
	}
	other := s
	for range 16 { // a user gets half of the places at the relay
		other = r.smtp(r.dial(config.Submission, near), "EHLO")
		other.say(authPlainCommand(alice, password), 235)
		secrets <- "secret"
		other.say("MAIL FROM:<"+alice+">", 250)
	}
	s.say("MAIL FROM:<"+alice+">", 452)
	other.say("RSET", 250)
	secrets <- "changed"
	s.say("MAIL FROM:<"+alice+">", 451)
	far.Close()
	s.say("MAIL FROM:<"+alice+">", 451)
}

// TestSubmissionRejectsForgedOriginators checks rule 5: a user cannot put other people's addresses in Sender
// or Resent-From, or forge Authentication-Results.
func TestSubmissionRejectsForgedOriginators(t *testing.T) {
	r := newRig(t, nil)
	s := r.smtp(r.dial(config.Submission, near), "EHLO")
	s.say(authPlainCommand(alice, password), 235)
	for _, field := range []string{"Sender: " + bob, "resent-from: " + bob, "Resent-Sender: " + bob,
		"Resent-From: " + alice + "\r\nResent-From: " + bob, "Sender: no address"} {
		s.send(alice, bob, field+"\r\n"+note, 550)
	}
	const own, verdict = "Sender: " + alice + "\r\n", "authentication-RESULTS: test;\r\n dkim=pass\r\n"
	s.send(alice, bob, verdict+own+verdict+letter+verdict, 250)
	r.wantInbox(bob, deliveredMessage(alice, bob, "by test with ESMTPA", own+letter+verdict))
}

// TestUserAndAliasGetOneCopy checks that every recipient gets a reply, and their user only one copy.
func TestUserAndAliasGetOneCopy(t *testing.T) {
	r := newRig(t, nil)
	const alias = "info@example.org"
	if err := r.store.AddAlias(t.Context(), alice, alias); err != nil {
		t.Fatal(err)
	}
	r.smtp(r.dial(config.LMTP, near), "LHLO").send("", alias+" "+alice+" "+alice, note, 250, 250, 250)
	r.wantInbox(alice, deliveredMessage("", alias, byLMTP, note))
}

// TestSubmissionRejectsBareCR checks that a bare CR is rejected without waiting for the end of the message, also
// over TLS, and that nothing after it is read as a command. The session survives one in a BDAT chunk.
func TestSubmissionRejectsBareCR(t *testing.T) {
	r := newRig(t, nil)
	const text = note + "a line with\ra bare CR\r\n"
	c := tls.Client(r.dial(config.Submissions, far), r.trust)
	s := r.smtp(c, "EHLO")
	s.say(authPlainCommand(alice, password), 235)
	begin := func() {
		s.say("MAIL FROM:<"+alice+">", 250)
		s.say("RCPT TO:<"+bob+">", 250)
	}
	begin()
	s.say(fmt.Sprintf("BDAT %d LAST\r\n%s", len(text)+len("\r\n"), text), 550)
	begin()
	s.say("DATA", 354)
	s.say(text, 550, 421)
	s.say(".\r\nNOOP")
	c.CloseWrite()
	if line, err := s.ReadLine(); err != io.EOF {
		t.Errorf("after the rejection: %q, %v", line, err)
	}
	r.wantInbox(bob)
}
