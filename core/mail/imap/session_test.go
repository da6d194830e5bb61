package imap_test

import (
	"context"
	"fmt"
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
			if m == nil || len(m[0])+atoi(m[1]) > len(text) || depth < 0 || m[0] == "\r\n" && depth > 0 {
				return fmt.Errorf("a response is malformed at %.100q", text)
			}
			last, text = m[0], text[len(m[0])+atoi(m[1]):]
			depth += map[string]int{"(": 1, ")": -1}[last]
		}
	}
	return nil
}

// Whatever a user sends, the session does not crash, and its responses are well formed. Inputs share a world,
// since a new one takes as long as many of them.
//
//fuzz:others
func FuzzSession(f *testing.F) {
	for _, sample := range imap.Samples {
		f.Add("a " + sample + "\r\n")
	}
	f.Add("a ENABLE QRESYNC UIDONLY\r\nb UID STORE 1:* +FLAGS \\Deleted\r\nc EXPUNGE\r\nd IDLE\r\nDONE\r\n")
	const message = "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\none\r\n--b\r\n" +
		"Content-Type: message/rfc822\r\n\r\nTo: a@b\r\n\r\ntwo\r\n--b--\r\n"
	var c *cluster
	inputs := 0
	f.Cleanup(func() {
		if c != nil {
			c.Close()
		}
	})
	f.Fuzz(func(t *testing.T, input string) {
		if inputs++; inputs%200 == 1 {
			if c != nil {
				c.Close()
			}
			c = openCluster(t)
		}
		c.do(t, func(ctx context.Context) {
			a := c.login(ctx, 0)
			if strings.Contains(a.ask("SELECT INBOX"), "* 0 EXISTS") {
				a.ask("APPEND INBOX " + literal(message) + " " + literal("a") + " " + literal(message))
			}
			a.send(input)
			if err := checkGrammar(a.received()); err != nil {
				t.Error(err)
			}
		})
	})
}
