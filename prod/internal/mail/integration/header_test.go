package integration

import (
	"regexp"
	"testing"

	"granary/prod/internal/config"
)

// Submission hides blind recipients and completes the header, and LMTP preserves stray CRs. Both accept either
// form of an internationalized domain.
func TestBlindCopiesStrayCRsAndInternationalizedDomains(t *testing.T) {
	r := newRig(t, nil)
	const unicode, ascii = "info@Bücher.example", "info@xn--bcher-kva.example"
	if err := r.store.AddAlias(t.Context(), alice, unicode); err != nil {
		t.Fatal(err)
	}
	s := r.smtp(r.dial(config.Submission, near), "EHLO")
	s.say(authPlainCommand(ascii, password), 235)
	s.send(ascii, bob, "BCC: a@b,\r\n c@d\r\nFrom: "+unicode+"\r\nResent-Bcc: e@f\r\n\r\nBcc: text\r\n", 250)
	want := `DATE\r\nDate: \w{3}, .*\r\nMessage-ID: <\w{32}@test>\r\nFrom: .*\r\n\r\nBcc: text\r\n$`
	if got := r.inbox(bob); len(got) != 1 || !regexp.MustCompile(want).MatchString(got[0]) {
		t.Errorf("the recipient got %q", got)
	}
	r.smtp(r.dial(config.LMTP, near), "LHLO").send("", unicode, note+"a\r\r\n..b\r\n", 250)
	r.wantInbox(alice, deliveredMessage("", unicode, byLMTP, note+"a\r\r\n.b\r\n"))
}
