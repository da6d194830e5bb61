package cli

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// escapeLine returns a name that others have chosen in a form that is safe for a terminal. Control
// characters, including newlines and tabs, are written as in Go strings.
func escapeLine(text string) string { return escapeControls(text, "") }

// escapeText is escapeLine for a text of several lines: it keeps newlines and tabs.
func escapeText(text string) string { return escapeControls(text, "\n\t") }

// escapeControls escapes invalid UTF-8, bidirectional controls, and the control characters not in keep.
func escapeControls(text, keep string) string {
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		char := text[:size]
		if r == utf8.RuneError && size == 1 ||
			unicode.In(r, unicode.Cc, unicode.Bidi_Control) && !strings.ContainsRune(keep, r) {
			char = strings.Trim(strconv.QuoteToASCII(char), `"`)
		}
		b.WriteString(char)
		text = text[size:]
	}
	return b.String()
}
