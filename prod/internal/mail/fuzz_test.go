package mail

import (
	"errors"
	netmail "net/mail"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/emersion/go-smtp"
)

// FuzzEnvelope: an address is refused in one short line, or fits into a header field. There it cannot pass
// for another address.
//
//fuzz:strangers
func FuzzEnvelope(f *testing.F) {
	for _, s := range []string{"", "postmaster", "ann@example.org", `a@b>, <"c\@example.org`, "zoë@[::1]",
		"a\r\nBcc: b@example.org", strings.Repeat("a", pathMax+1)} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, address string) {
		var d localTransaction
		if err := d.Mail(address, nil); err != nil {
			var e *smtp.SMTPError
			if !errors.As(err, &e) || e.Code/100 != 5 || len(e.Message) > 400 ||
				strings.ContainsAny(e.Message, "\r\n") || d.currentEnvelope().from != "" {
				t.Fatalf("%q: %q", address, err)
			}
			return
		}
		field := quoteAddress(d.currentEnvelope().from)
		if len(address) > pathMax || strings.ContainsFunc(address+" "+field, unicode.IsControl) {
			t.Fatalf("%q is let in, as %q", address, field)
		}
		if address == "" || !utf8.ValidString(address) {
			return
		}
		address += "@example.org" // only the local part is quoted
		got, err := netmail.ParseAddress("<" + quoteAddress(address) + ">")
		if err != nil || got.Address != address {
			t.Fatalf("%q comes back as %v, %v", address, got, err)
		}
	})
}
