package mime

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// A filter never excludes a substring of any text that a search examines.
func TestFilterHasNoFalseNegatives(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		header := rapid.SampledFrom([]string{"", "To: a (b) @xn--bcher-kva.example\r\n", "Content-Type: text/html\r\n",
			"Content-Transfer-Encoding: base64\r\n", "Content-Type: text/plain; charset=utf-7\r\n"}).Draw(t, "header")
		message := []byte(header + "\r\n" + strings.Join(rapid.SliceOf(rapid.String()).Draw(t, "body"), "&auml;"))
		root := Parse(message)
		filter := NewTextFilter(message, root)
		for text := range SearchTexts(message, root, rapid.Bool().Draw(t, "headers")) {
			if folded := FoldForSearch(text); filter.Excludes(folded) { // and so none of its substrings
				t.Fatalf("%q is excluded", folded)
			}
		}
	})
}

func TestFilterExcludesAbsentWords(t *testing.T) {
	message := []byte("\r\n")
	for i := range 1000 {
		message = fmt.Appendf(message, "%x ", i*7919)
	}
	filter, passed := NewTextFilter(message, Parse(message)), 0
	for i := range 1000 {
		if !filter.Excludes(fmt.Sprintf("%04dWORD", i)) {
			passed++
		}
	}
	if passed > 30 || len(filter) > len(message) {
		t.Errorf("a filter of %d bytes for %d bytes of text passes %d of 1000 words", len(filter), len(message), passed)
	}
}
