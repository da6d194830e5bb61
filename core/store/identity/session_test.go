package identity

import (
	"encoding/base64"
	"testing"

	"granary/core/lib/codec"
)

// FuzzSessionToken checks that a token either is refused or names a row and has the ID that belongs to its text.
//
//fuzz:strangers
func FuzzSessionToken(f *testing.F) {
	seed, err := codec.Marshal(sessionToken{Version: sessionVersion, Key: "role/ci", Use: UseS3, Rule: "r", Name: "n"})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Fuzz(func(t *testing.T, encoded []byte) {
		token := base64.RawURLEncoding.EncodeToString(encoded)
		s, err := parseSession(token)
		if err == nil && (s.Key == "" || s.ID() != sessionID(token) || s.suits(KindGroup) || s.suits(KindShareLink)) {
			t.Errorf("%+v", s)
		}
	})
}

// FuzzInvitation checks that a token either is refused or names a user who could exist.
//
//fuzz:strangers
func FuzzInvitation(f *testing.F) {
	f.Add("")
	f.Add(base64.RawURLEncoding.EncodeToString(append(make([]byte, invitationSecretBytes), "anna\n"...)))
	f.Fuzz(func(t *testing.T, token string) {
		if name, ok := parseInvitation(token); ok && (Key{ID: UserID(name)}).validateIdentity() != nil {
			t.Errorf("%q names the user %q", token, name)
		}
	})
}
