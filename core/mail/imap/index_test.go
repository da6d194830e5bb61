package imap_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	k2vclient "granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/core/mail/imap"
)

// modelMessage is the searchable text of a message.
type modelMessage struct {
	subject string
	body    string
}

// modelInbox changes an INBOX at random, and keeps a copy of its messages that it can search without an index.
type modelInbox struct {
	random   *rand.Rand
	messages []modelMessage // in the order of their sequence numbers
}

// drawText returns random text from a tiny alphabet, so that searches often match. One letter has two bytes.
func (in *modelInbox) drawText(length int) string {
	alphabet := []string{"a", "b", "c", "ж", " "}
	var text strings.Builder
	for range length {
		text.WriteString(alphabet[in.random.IntN(len(alphabet))])
	}
	return text.String()
}

// appendMessage adds a random message through a client.
func (in *modelInbox) appendMessage(c *client) {
	// The subject has no spaces, so that the treatment of white space in headers cannot affect a match.
	subject := "x" + strings.ReplaceAll(in.drawText(6), " ", "_") + "x"
	body := in.drawText(30)
	c.ask("APPEND INBOX " + literal("Subject: "+subject+"\r\n\r\n"+body))
	in.messages = append(in.messages, modelMessage{subject: subject, body: body})
}

// spreadOverSpans leaves a few messages whose UIDs lie in different spans of the index. It doubles the INBOX until it
// exceeds one span, and then expunges all but its first and last messages.
func (in *modelInbox) spreadOverSpans(c *client) {
	for len(in.messages) < mail.IndexSpan {
		c.ask("COPY 1:* INBOX")
		in.messages = append(in.messages, in.messages...)
	}

	const keptFirst, keptLast = 2, 6
	end := len(in.messages) - keptLast
	c.ask(fmt.Sprintf(`STORE %d:%d +FLAGS.SILENT \Deleted`, keptFirst+1, end))
	c.ask("EXPUNGE")
	in.messages = slices.Delete(in.messages, keptFirst, end)
}

// modelSearch is the key of a SEARCH command, and the same condition as a function.
type modelSearch struct {
	key     string
	matches func(modelMessage) bool
}

// drawSearches returns searches for a piece of the body of one message, and for either its subject or random text.
func (in *modelInbox) drawSearches() []modelSearch {
	source := in.messages[in.random.IntN(len(in.messages))]
	const start = 3
	length := 2 + in.random.IntN(6)
	piece := string([]rune(source.body)[start : start+length])
	texts := []string{source.subject, in.drawText(4)}
	text := texts[in.random.IntN(len(texts))]

	hasPiece := func(m modelMessage) bool { return strings.Contains(m.body, piece) }
	hasText := func(m modelMessage) bool { return strings.Contains(m.subject, text) || strings.Contains(m.body, text) }
	return []modelSearch{
		{
			key:     "BODY " + literal(strings.ToUpper(piece)), // searches ignore the case
			matches: hasPiece,
		},
		{
			key:     "NOT TEXT " + literal(text),
			matches: func(m modelMessage) bool { return !hasText(m) },
		},
		{
			key:     "OR TEXT " + literal(text) + " BODY " + literal(piece),
			matches: func(m modelMessage) bool { return hasText(m) || hasPiece(m) },
		},
	}
}

// predictResponse returns the beginning of the right response to a search, up to its status.
func (in *modelInbox) predictResponse(search modelSearch) string {
	response := "* SEARCH"
	for i, m := range in.messages {
		if search.matches(m) {
			response += fmt.Sprintf(" %d", i+1)
		}
	}
	return response + "\r\nt OK"
}

// Random searches in three zones must find exactly the messages that contain their strings, while messages are added,
// copied across spans of the index and expunged. Each round adds a message, so the index is always incomplete.
func TestIndexedSearchAgreesWithScan(t *testing.T) {
	const (
		zones       = 3
		rounds      = 40
		spreadRound = 10
	)
	c := newCluster(t)
	inbox := &modelInbox{random: rand.New(rand.NewPCG(1, 2))}

	c.do(t, func(ctx context.Context) {
		clients := make([]*client, zones)
		for zone := range clients {
			clients[zone] = c.login(ctx, zone)
			clients[zone].ask("SELECT INBOX")
		}

		for round := range rounds {
			client := clients[inbox.random.IntN(zones)]
			client.ask("NOOP") // learns of the changes in other zones, so that its sequence numbers are the model's
			inbox.appendMessage(client)
			if round == spreadRound {
				inbox.spreadOverSpans(client)
			}

			for _, search := range inbox.drawSearches() {
				got := client.ask("SEARCH " + search.key)
				want := inbox.predictResponse(search)
				if !strings.HasPrefix(got, want) {
					t.Errorf("round %d, %q: got %q, want %q", round, search.key, got, want)
					return
				}
			}
		}

		// A server that ignored the index would pass so far. With a complete index, which the first search below
		// leaves, a search for an absent word reads no message. Reading all of them, 16 at a time, would take three
		// more round trips.
		client := clients[0]
		client.ask("NOOP")
		client.ask("SEARCH TEXT parsnip")

		began := c.Env.Now()
		client.ask("SEARCH TEXT turnips")
		if took := c.Env.Now() - began; took > 3*roundTrip+50*time.Millisecond {
			t.Errorf("a search for an absent word took %v of simulated time", took)
		}
	})
}

// A client that fetches one message after the other, without pipelining, causes few requests for summaries.
func TestSequentialFetchesReadAhead(t *testing.T) {
	const count = 60
	c, requests := newCluster(t), 0
	c.do(t, func(ctx context.Context) {
		config := c.MailConfig(c.Env, 0, c.Key)
		config.K2V.HTTP = countingDoer{config.K2V.HTTP, &requests}
		c.servers[0] = imap.New(c.Env, c.StartMailServer(c.Env, config), imap.Options{})
		client, command := c.login(ctx, 0), "APPEND INBOX"
		for i := range count {
			command += " " + literal(fmt.Sprintf("Subject: %d\r\n\r\ntext %d.", i, i))
		}
		client.ask(command)
		client.ask("SELECT INBOX")

		requests = 0
		for i := range count {
			got := client.ask(fmt.Sprintf("UID FETCH %d BODY.PEEK[]", i+1))
			if !strings.Contains(got, fmt.Sprintf("text %d.", i)) {
				t.Errorf("message %d: %q", i, got)
			}
		}
	})
	if requests > count/5 {
		t.Errorf("%d K2V requests for %d messages", requests, count)
	}
}

// countingDoer counts the requests that it passes on.
type countingDoer struct {
	next  k2vclient.HTTPDoer
	count *int
}

func (d countingDoer) Do(r *http.Request) (*http.Response, error) {
	*d.count++
	return d.next.Do(r)
}
