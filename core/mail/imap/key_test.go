package imap

import (
	"runtime"
	"strings"
	"testing"

	"granary/core/mail/mime"
)

// Case folding makes some characters eleven times longer, so a search must never hold a whole folded message
// in memory.
func TestSearchKeepsNoFoldedText(t *testing.T) {
	text := []byte("\r\n" + strings.Repeat("\ufdfa", 50_000) + " end")
	p := searchKeyParser{parser: &parser{rest: []byte("BODY end NOT BODY other TEXT END")}, charset: "UTF-8"}
	k, c := p.readSearchKeys(), &searchCandidate{text: text, root: mime.Parse(text)}
	before := LiveBytes()
	if v, grown := k(c), LiveBytes()-before; v != definiteMatch || grown > 1<<20 {
		t.Errorf("the verdict is %d, and %d bytes are kept", v, grown)
	}
	runtime.KeepAlive(c)
}
