package outbound

import (
	"errors"
	"strings"
	"testing"
)

func TestParseURL(t *testing.T) {
	for text, ok := range map[string]bool{
		"https://example.org/hook?room=1":         true,
		"http://127.0.0.1:8080":                   true,
		"http://[::1]/":                           true,
		"":                                        false,
		"example.org/hook":                        false,
		"ftp://example.org/":                      false,
		"https:///hook":                           false,
		"https://anna:secret@example.org/":        false,
		"https://example.org/#a":                  false,
		"http://example.org/%zz":                  false,
		"http://h/" + strings.Repeat("a", URLMax): false,
	} {
		u, err := ParseURL(text)
		if (err == nil) != ok || (err != nil && !errors.Is(err, ErrInvalidURL)) {
			t.Errorf("%.50q: %v, %v", text, u, err)
		}
		if err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("the error tells a password: %v", err)
		}
	}
}
