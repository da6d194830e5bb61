package imap_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/mail/imap"
	"granary/core/rt/outbound"
	s3client "granary/core/s3/client"
	"granary/sim/world"
)

// wantEnd fails the test unless the last line of some responses begins with a text.
func wantEnd(t *testing.T, responses, want string) {
	t.Helper()
	text := strings.TrimSuffix(responses, "\r\n")
	if last := text[strings.LastIndex(text, "\n")+1:]; !strings.HasPrefix(last, want) {
		t.Errorf("the last line is %.200q, want %q", last, want)
	}
}

func literal(text string) string { return fmt.Sprintf("{%d+}\r\n%s", len(text), text) }

// Latency is measured in simulated time. Each command runs on a server with cold caches.
func TestRoundTripsDoNotGrowWithMessages(t *testing.T) {
	c := newCluster(t)
	c.do(t, func(ctx context.Context) {
		a := c.login(ctx, 0)
		messages := ""
		fetches := ""
		for i := range 64 {
			messages += " " + literal(fmt.Sprintf("Subject: s%d\r\n\r\nbody %d.\r\n", i+1, i+1))
			fetches += fmt.Sprintf("UID FETCH %d BODY.PEEK[TEXT]\r\nt ", i+1)
		}
		a.ask("APPEND INBOX" + messages)
		a.ask("SELECT INBOX")
		for range 4 {
			a.ask("COPY 1:* INBOX")
		}
		for _, step := range []struct {
			command, want string
			most          int
		}{
			{command: "UID FETCH 1:* (FLAGS INTERNALDATE RFC822.SIZE)", want: "* 1024 FETCH", most: 0},
			{command: "UID SEARCH RETURN (COUNT) UNSEEN", want: "COUNT 1024", most: 0},
			{command: "UIDBATCHES 500", want: `(TAG "t") 1024:525,524:25,24:1` + "\r\n", most: 0},
			{command: "UIDBATCHES 512 2:3", want: `(TAG "t") 512:1` + "\r\n", most: 0},
			{command: "FETCH 1:64 (ENVELOPE BODYSTRUCTURE BODY.PEEK[HEADER] PREVIEW)", want: `"s64"`, most: 0},
			{command: "SEARCH RETURN (COUNT) SUBJECT s64", want: "COUNT 16", most: 0},
			{command: "FETCH 1:64 BODY.PEEK[]", want: "body 64.", most: 0},
			{command: fetches + "CAPABILITY", want: "(UID 64 BODY[TEXT] {10}\r\nbody 64.", most: 0},
			{
				command: `SEARCH 1:64 BODY "body 64."`,
				want:    "SEARCH 64\r\n",
				most:    7, // builds the index, with a first key
			},
			{command: `SEARCH 1:64 BODY "body 64."`, want: "SEARCH 64\r\n", most: 3},                 // uses it
			{command: `STORE 1:* +FLAGS \Flagged`, want: `* 1024 FETCH (FLAGS (\Flagged))`, most: 2}, // and a first key
			{command: "NOOP", want: "", most: 1},
			{command: "STATUS INBOX (MESSAGES)", want: "MESSAGES 1024", most: 1},
			{command: `LIST "" * RETURN (STATUS (MESSAGES))`, want: "MESSAGES 1024", most: 1},
		} {
			c.servers[1] = imap.New(c.Env, c.StartMailServer(c.Env, c.MailConfig(c.Env, 1, c.Key)), imap.Options{})
			b := c.login(ctx, 1)
			b.ask("SELECT INBOX")
			began := c.Env.Now()
			got := b.ask(step.command)
			trips := int((c.Env.Now() - began + roundTrip/2) / roundTrip)
			if wantEnd(t, got, "t OK"); trips > step.most || !strings.Contains(got, step.want) {
				t.Errorf("%.70q took %d round trips, want %d and %q: %.100q", step.command, trips, step.most,
					step.want, got)
			}
			b.hangUp()
		}
	})
}

// TestRemovedPasswordEndsAFetch checks that revoking a password stops a FETCH that is already in progress.
func TestRemovedPasswordEndsAFetch(t *testing.T) {
	c := newCluster(t)
	c.do(t, func(ctx context.Context) {
		a := c.login(ctx, 0)
		a.ask("APPEND INBOX " + literal("Subject: s\r\n\r\n"+strings.Repeat("a line\r\n", 1000)))
		a.ask("SELECT INBOX")
		for range 8 {
			a.ask("COPY 1:* INBOX")
		}
		a.onWrite = func() {
			if err := (&story{cluster: c}).setPassword(ctx, "another one"); err != nil {
				t.Error(err)
			}
		}
		got := a.ask("FETCH 1:* BODY.PEEK[]")
		if wantEnd(t, got, "* BYE [EXPIRED]"); strings.Contains(got, "* 100 FETCH") || !a.ended {
			t.Errorf("%d messages were sent; ended: %v", strings.Count(got, " FETCH ("), a.ended)
		}
	})
}

// faulty is an S3 endpoint that fails after some requests.
type faulty struct {
	outbound.Client
	left int
}

func (f *faulty) Do(r *http.Request) (*http.Response, error) {
	if f.left--; f.left >= 0 {
		return f.Client.Do(r)
	}
	if r.Body != nil {
		r.Body.Close()
	}
	return nil, errors.New("down")
}

// TestLargeMessage uses a message too large to prefetch, with a header too large for its summary.
func TestLargeMessage(t *testing.T) {
	c := newCluster(t)
	config := c.MailConfig(c.Env, 0, c.Key)
	s3 := &faulty{Client: config.S3.HTTP, left: 1000}
	config.S3.HTTP = s3
	c.servers[0] = imap.New(c.Env, c.StartMailServer(c.Env, config), imap.Options{})
	var body strings.Builder
	for i := 0; body.Len() < 2200_000; i++ {
		fmt.Fprintf(&body, "line %d\r\n", i)
	}
	message := strings.Repeat("Received: by somebody\r\n", 2000) + "Subject: last\r\n\r\n" + body.String()
	c.do(t, func(ctx context.Context) {
		a := c.login(ctx, 0)
		wantEnd(t, a.ask("APPEND INBOX "+literal(message)), "t OK")
		a.ask("SELECT INBOX")
		for _, step := range [][2]string{
			{"FETCH 1 BODY.PEEK[]", fmt.Sprintf("{%d}\r\n%s)\r\n", len(message), message)},
			{"FETCH 1 BINARY.PEEK[1]<9.1400000>", "{1400000}\r\n" + body.String()[9:][:1400000] + ")\r\n"},
			{"FETCH 1 BODY.PEEK[TEXT]<1000000.20>", "{20}\r\n" + body.String()[1000000:][:20] + ")\r\n"},
			{"FETCH 1 ENVELOPE", `(NIL "last" `},
			{"SEARCH SUBJECT last", "SEARCH 1\r\n"},
		} {
			if got := a.ask(step[0]); !strings.Contains(got, step[1]) {
				t.Errorf("%s: got %.100q, want %.100q", step[0], got, step[1])
			}
		}
		if a.largestWrite > 32<<10 {
			t.Errorf("%d bytes were buffered", a.largestWrite)
		}

		// Before a literal begins, a failure is an answer. Within one, the client must not see an end.
		s3.left = 0
		for _, command := range []string{"FETCH 1 BODY.PEEK[]", "SEARCH BODY x", "APPEND INBOX {1+}\r\nx"} {
			wantEnd(t, a.ask(command), "t NO [UNAVAILABLE]")
		}
		s3.left = 1
		if got := a.ask("FETCH 1 BODY.PEEK[]"); !a.ended || !strings.Contains(got, "line 9") ||
			!strings.HasPrefix(message, got[strings.Index(got, "\n")+1:]) {
			t.Errorf("ended: %v, after %q", a.ended, got[max(0, len(got)-100):])
		}
	})
}

func TestLimits(t *testing.T) {
	c := newCluster(t)
	c.do(t, func(ctx context.Context) {
		a := c.login(ctx, 0)
		a.ask("SELECT INBOX")
		wantEnd(t, a.ask("SEARCH "+strings.Repeat("(", 500_000)), "t NO [LIMIT]")
		wantEnd(t, a.ask("SEARCH "+strings.Repeat("NOT ", 1000)+"ALL"), "t OK")
		wantEnd(t, a.ask(`LIST "" `+strings.Repeat("*a", 3000)), "t NO [LIMIT]")
		wantEnd(t, a.ask("SEARCH BODY "+strings.Repeat("a", 5000)), "t NO [LIMIT]")
		a.send(strings.Repeat("t", 2000) + " NOOP\r\n") // A tag is read again for each literal.
		wantEnd(t, a.received(), "* BAD")

		// A literal that is refused, but sent anyway, is not taken for commands.
		commands := strings.Repeat("u LOGOUT\r\n", 110_000)
		got := a.ask("SEARCH TEXT " + literal(commands) + " TEXT " + literal("u\r\n"))
		if !strings.HasPrefix(got, "t NO [LIMIT]") || strings.Count(got, "\n") != 1 {
			t.Errorf("got %.200q", got)
		}
		wantEnd(t, a.ask("SEARCH TEXT "+strings.Repeat("a", 1<<20)), "* BYE")
		wantEnd(t, c.connect(ctx, 0, true).ask("ID "+strings.Repeat("a", 8<<10)), "* BYE")

		b := c.connect(ctx, 0, true)
		b.send(strings.Repeat("GET / HTTP/1.1\r\n", 20))
		wantEnd(t, b.received(), "* BYE")
		b = c.connect(ctx, 0, true)
		b.send("POST / HTTP/1.1\r\n")
		wantEnd(t, b.received(), "* BYE")

		var last *client
		for range 50 {
			last = c.login(ctx, 0)
		}
		login := fmt.Sprintf("LOGIN %s %q", world.MailAddress, world.MailPassword)
		wantEnd(t, c.connect(ctx, 0, true).ask(login), "* BYE [LIMIT]")
		last.hangUp()
		wantEnd(t, c.connect(ctx, 0, true).ask(login), "t OK")
	})
}

// TestSlowClients checks that one user cannot take the whole transfer budget, or hold memory indefinitely by
// stalling.
func TestSlowClients(t *testing.T) {
	c := newCluster(t)
	c.do(t, func(ctx context.Context) {
		const big, small = "APPEND INBOX {52000000}", "APPEND INBOX {100000}"
		var hogs []*client
		for range 3 {
			hogs = append(hogs, c.login(ctx, 0))
			wantEnd(t, hogs[len(hogs)-1].ask(big), "+")
		}
		a := c.login(ctx, 0)
		wantEnd(t, a.ask(big), "t NO [UNAVAILABLE]")
		wantEnd(t, a.ask("APPEND INBOX "+literal("small ones always fit")), "t OK")
		if _, err := c.Stores[0].AddUser(ctx, "bob@example.org", "password of bob", 0); err != nil {
			t.Error(err)
		}
		bob := c.connect(ctx, 0, true)
		bob.ask(`LOGIN bob@example.org "password of bob"`)
		wantEnd(t, bob.ask(small), "+")
		hogs[0].hangUp()
		hogs[1].hangUp()
		wantEnd(t, a.ask(big), "+")

		deaf := c.login(ctx, 0)
		deaf.stalled = true
		deaf.ask("NOOP")
		_ = c.Env.Sleep(ctx, 10*time.Second)
		if wantEnd(t, bob.received(), "* BYE"); !deaf.ended || a.ended {
			t.Errorf("ended: %v who reads nothing, %v who has much to send", deaf.ended, a.ended)
		}
	})
}

// Even a short message can have a large summary, so the server must hold only a few for a client that stops
// reading.
func TestFetchHoldsFewSummaries(t *testing.T) {
	c := newCluster(t)
	c.do(t, func(ctx context.Context) {
		a := c.login(ctx, 0)
		a.ask("APPEND INBOX " + literal("Content-Type: multipart/mixed; boundary=b\r\n\r\n"+
			strings.Repeat("--b\r\n", 500)))
		a.ask("SELECT INBOX")
		for range 9 {
			a.ask("COPY 1:* INBOX")
		}
		before := imap.LiveBytes()
		a.stalled = true
		c.Env.Go("client", func() { a.ask("FETCH 1:* BODYSTRUCTURE") })
		_ = c.Env.Sleep(ctx, time.Second)
		if grown := imap.LiveBytes() - before; grown > 12<<20 {
			t.Errorf("the session holds %d bytes", grown)
		}
		a.stop()
		_ = c.Env.Sleep(ctx, 2*time.Second)
	})
}

// Many clients wait for each body before they ask for the next. The count includes the login.
func TestRoundTripsOfSingleFetches(t *testing.T) {
	const messages, tripsMax = 50, 5
	c := newCluster(t)
	c.do(t, func(ctx context.Context) {
		appended := ""
		for i := range messages {
			appended += " " + literal(fmt.Sprintf("Subject: s\r\n\r\nbody %d.\r\n", i+1))
		}
		wantEnd(t, c.login(ctx, 0).ask("APPEND INBOX"+appended), "t OK")

		began := c.Env.Now()
		b := c.login(ctx, 1)
		b.ask("SELECT INBOX")
		for uid := 1; uid <= messages; uid++ {
			got := b.ask(fmt.Sprintf("UID FETCH %d BODY.PEEK[]", uid))
			if !strings.Contains(got, fmt.Sprintf("body %d.", uid)) {
				t.Errorf("UID %d: %q", uid, got)
			}
		}
		trips := (c.Env.Now() - began + roundTrip/2) / roundTrip
		t.Logf("%d round trips", trips)
		if trips > tripsMax {
			t.Errorf("%d round trips, want at most %d", trips, tripsMax)
		}
	})
}

// quorumReader makes the read of a body take a round trip, as it does if the nearest replica lacks it.
type quorumReader struct{ outbound.Client }

func (q quorumReader) Do(r *http.Request) (*http.Response, error) {
	if r.Header.Get(s3client.HeaderConsistency) == "eventual" {
		return &http.Response{StatusCode: http.StatusNotFound, Body: http.NoBody}, nil
	}
	return q.Client.Do(r)
}

// One user's searches must not starve another user's. Latency is measured in simulated time.
func TestSearchMemoryIsFairBetweenUsers(t *testing.T) {
	c := newCluster(t)
	c.do(t, func(ctx context.Context) {
		config := c.MailConfig(c.Env, 0, c.Key)
		config.S3.HTTP = quorumReader{config.S3.HTTP}
		c.servers[0] = imap.New(c.Env, c.StartMailServer(c.Env, config), imap.Options{})
		c.servers[0].SearchOneAtATime()
		if _, err := c.Stores[0].AddUser(ctx, "bob@example.org", "password of bob", 0); err != nil {
			t.Error(err)
		}
		a, bob := c.login(ctx, 0), c.connect(ctx, 0, true)
		bob.ask(`LOGIN bob@example.org "password of bob"`)
		a.ask("APPEND INBOX" + strings.Repeat(" "+literal("\r\nx"), 16) + "\r\nt SELECT INBOX")
		bob.ask("APPEND INBOX " + literal("\r\nx") + "\r\nt SELECT INBOX")
		c.Env.Go("client", func() { a.ask("SEARCH BODY x") })
		_ = c.Env.Sleep(ctx, roundTrip/2)
		began := c.Env.Now()
		wantEnd(t, bob.ask("SEARCH BODY x"), "t OK")
		if trips := (c.Env.Now() - began) / roundTrip; trips > 4 {
			t.Errorf("the search of one message took %d round trips", trips)
		}
		_ = c.Env.Sleep(ctx, 20*roundTrip)
	})
}
