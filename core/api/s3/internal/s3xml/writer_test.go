package s3xml

import (
	"net/url"
	"testing"

	"pgregory.net/rapid"

	"granary/core/s3/auth"
)

// TestEscapes compares the decoder of paths and the encoder of listings with net/url.
func TestEscapes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := rapid.StringOf(rapid.RuneFrom([]rune("aZ0-._~/%+ &=?#ü\u20ac\x01"))).Draw(t, "s")
		escaped := string(auth.AppendEscapedPath(nil, s))
		if back, err := url.PathUnescape(escaped); err != nil || back != s {
			t.Fatalf("%q escaped is %q, which is %q: %v", s, escaped, back, err)
		}
	})
}
