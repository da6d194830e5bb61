package imap_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/mail"
)

// Random searches in three zones must find exactly the messages that contain their strings, while messages
// are added, copied across index pages and expunged. Each round adds a message, so the index is
// always incomplete.
func TestIndexedSearchAgreesWithScan(t *testing.T) {
	c, r := newCluster(t), rand.New(rand.NewPCG(1, 2))
	word := func(n int) (w string) {
		for range n {
			w += []string{"a", "b", "c", "ж", " "}[r.IntN(5)]
		}
		return w
	}
	c.do(t, func(ctx context.Context) {
		var clients []*client
		for zone := range 3 {
			clients = append(clients, c.login(ctx, zone))
			clients[zone].ask("SELECT INBOX")
		}
		var messages [][2]string // subject and body
		for round := range 40 {
			a, m := clients[r.IntN(3)], [2]string{"x" + word(6) + "x", word(30)}
			a.ask("NOOP")
			a.ask("APPEND INBOX " + literal("Subject: "+strings.ReplaceAll(m[0], " ", "_")+"\r\n\r\n"+m[1]))
			m[0] = strings.ReplaceAll(m[0], " ", "_")
			if messages = append(messages, m); round == 10 { // fill more than one span of the index
				for len(messages) < mail.IndexSpan {
					a.ask("COPY 1:* INBOX")
					messages = append(messages, messages...)
				}
				a.ask(fmt.Sprintf(`STORE 3:%d +FLAGS.SILENT \Deleted`, len(messages)-6))
				a.ask("EXPUNGE")
				messages = slices.Delete(messages, 2, len(messages)-6)
			}
			other := messages[r.IntN(len(messages))]
			body, text := string([]rune(other[1])[3:5+r.IntN(6)]), []string{other[0], word(4)}[r.IntN(2)]
			inBody := func(m [2]string) bool { return strings.Contains(m[1], body) }
			inText := func(m [2]string) bool { return strings.Contains(m[0]+"\n"+m[1], text) }
			for _, q := range []struct {
				key     string
				matches func([2]string) bool
			}{
				{key: "BODY " + literal(strings.ToUpper(body)), matches: inBody},
				{key: "NOT TEXT " + literal(text), matches: func(m [2]string) bool { return !inText(m) }},
				{key: "OR TEXT " + literal(text) + " BODY " + literal(body),
					matches: func(m [2]string) bool { return inText(m) || inBody(m) }},
			} {
				want := "* SEARCH"
				for i, m := range messages {
					if q.matches(m) {
						want += fmt.Sprint(" ", i+1)
					}
				}
				if got := a.ask("SEARCH " + q.key); !strings.HasPrefix(got, want+"\r\nt OK") {
					t.Errorf("round %d, %q: got %q, want %q", round, q.key, got, want)
					return
				}
			}
		}
		// Reading the 48 messages, 16 at a time, would take three more round trips.
		clients[0].ask("NOOP")
		clients[0].ask("SEARCH TEXT parsnip")
		began := c.Env.Now()
		if clients[0].ask("SEARCH TEXT turnips"); c.Env.Now()-began > 3*roundTrip+50*time.Millisecond {
			t.Errorf("a search for an absent word took %v of simulated time", c.Env.Now()-began)
		}
	})
}
