package imap_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"granary/core/mail/imap"
)

var (
	// statusLine is a response whose text has no structure.
	statusLine = regexp.MustCompile(`^(\+ |[!-~]+ (OK|NO|BAD|BYE) |\(DEFLATE)[ -~]*\r\n`)
	// token is a piece of any other response.
	token = regexp.MustCompile(`^(?:[ ()]|\r\n|"(?:[^"\\\r\n\x00]|\\["\\])*"|` +
		`\{(\d+)\}\r\n|[^ (){"\x00-\x1f]+)`)
)

// checkGrammar returns an error unless a client can tell where each of some responses ends.
func checkGrammar(text string) error {
	for text != "" {
		if line := statusLine.FindString(text); line != "" {
			text = text[len(line):]
			continue
		}
		if !strings.HasPrefix(text, "* ") {
			return fmt.Errorf("no response begins at %.100q", text)
		}
		for depth, last := 0, ""; last != "\r\n"; {
			m := token.FindStringSubmatch(text)
			if m == nil || len(m[0])+atoi(m[1]) > len(text) || depth < 0 || (m[0] == "\r\n" && depth > 0) {
				return fmt.Errorf("a response is malformed at %.100q", text)
			}
			last, text = m[0], text[len(m[0])+atoi(m[1]):]
			depth += map[string]int{"(": 1, ")": -1}[last]
		}
	}
	return nil
}

var mixtures = flag.Int("mixtures", 200, "random commands of TestResponsesAreWellFormed in each mode")

// pieces divides a command into its words and signs.
var pieces = regexp.MustCompile(`\{\d+\+?\}\r\n.?|[\w.]+|(?s:.)`)

// mixture returns a sample of which a few pieces come from other samples, or are at the edge of a range.
func mixture(r *rand.Rand) string {
	draw := func() []string { return pieces.FindAllString(imap.Samples[r.IntN(len(imap.Samples))], -1) }
	edges := []string{"", "0", "2", "*", "$", "4294967295", "9223372036854775807", `"\""`, "{1+}\r\n\n", "ä"}
	command := draw()
	for range r.IntN(3) {
		other := append(draw(), edges...)
		command[r.IntN(len(command))] = other[r.IntN(len(other))]
	}
	return strings.Join(command, "")
}

// No client input may crash the session or produce a malformed response. A simulated cluster handles only
// about twenty inputs per second, which is too slow for Go's fuzzer.
func TestResponsesAreWellFormed(t *testing.T) {
	const message = "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\none\r\n--b\r\n" +
		"Content-Type: message/rfc822\r\n\r\nTo: a@b\r\n\r\ntwo\r\n--b--\r\n"
	r := rand.New(rand.NewPCG(1, 1))
	c := newCluster(t)
	for _, mode := range []string{"X", "QRESYNC", "IMAP4rev2"} {
		for range *mixtures / 100 {
			c.do(t, func(ctx context.Context) {
				a := c.login(ctx, 0)
				a.ask("APPEND INBOX " + literal(message) + " " + literal("a") + " " + literal(message))
				a.send("t ENABLE " + mode + "\r\nt SELECT INBOX\r\n")
				for range 100 {
					command := mixture(r)
					if strings.Contains(command, "LOGOUT") {
						continue
					}
					got := a.ask(command)
					if err := checkGrammar(got); err != nil {
						t.Errorf("%q: %v", command, err)
					}
					if strings.Contains(got, "No mailbox is selected") {
						a.ask("SELECT INBOX")
					}
				}
			})
		}
	}
}
