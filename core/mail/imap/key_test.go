package imap

import (
	"runtime"
	"strings"
	"testing"

	"granary/core/mail/mime"
)

// Folding makes some letters eleven times as long. A search never holds all of that.
func TestSearchKeepsNoFoldedText(t *testing.T) {
	text := []byte("\r\n" + strings.Repeat("\ufdfa", 50_000) + " end")
	p := keyParser{parser: &parser{rest: []byte("BODY end NOT BODY other TEXT END")}, charset: "UTF-8"}
	k, c := p.keys(), &candidate{text: text, root: mime.Parse(text)}
	before := LiveBytes()
	if v, grown := k(c), LiveBytes()-before; v != surely || grown > 1<<20 {
		t.Errorf("the verdict is %d, and %d bytes are kept", v, grown)
	}
	runtime.KeepAlive(c)
}
