package app

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// EscapeTerminalLine makes untrusted text safe to print on a terminal. Control characters, including newlines and
// tabs, are escaped as in Go string literals.
func EscapeTerminalLine(text string) string { return escapeControls(text, "") }

// EscapeTerminalText is like EscapeTerminalLine, but keeps newlines and tabs, for multi-line text.
func EscapeTerminalText(text string) string { return escapeControls(text, "\n\t") }

// escapeControls escapes invalid UTF-8, bidirectional controls, and the control characters not in keep.
func escapeControls(text, keep string) string {
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		char := text[:size]
		if (r == utf8.RuneError && size == 1) ||
			(unicode.In(r, unicode.Cc, unicode.Bidi_Control) && !strings.ContainsRune(keep, r)) {
			char = strings.Trim(strconv.QuoteToASCII(char), `"`)
		}
		b.WriteString(char)
		text = text[size:]
	}
	return b.String()
}
