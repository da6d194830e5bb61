package identity

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"granary/core/lib/crdt"
	"granary/core/lib/crdt/crdttest"
	"granary/core/lib/hlc"
)

func drawStamp(t *rapid.T) hlc.Stamp { return hlc.Stamp(rapid.IntRange(1, 4).Draw(t, "stamp")) }

func TestKeyRowLaws(t *testing.T) {
	crdttest.CheckLaws(t, rapid.Custom(func(t *rapid.T) (row keyRow) {
		if rapid.Bool().Draw(t, "written") {
			row.State = crdt.LWW[keyState]{
				Stamp: drawStamp(t),
				Value: keyState{
					Live:   rapid.Bool().Draw(t, "live"),
					Secret: rapid.SampledFrom([]string{"", "s", "t"}).Draw(t, "secret"),
				},
			}
			row.Generation = rapid.Uint64Range(0, 2).Draw(t, "generation")
			row.TokenEpoch = rapid.Uint64Range(0, 2).Draw(t, "token epoch")
			row.SignedOut = rapid.Int64Range(0, 2).Draw(t, "signed out")
			row.Credential.Generation = credentialGeneration{drawStamp(t) / 3, fmt.Sprint(drawStamp(t) / 3)}
			row.Credential.Password = row.Credential.Password.Set(drawStamp(t), "hash")
			row.Credential.Passkeys = row.Credential.Passkeys.JoinKey(crdt.StringKey(fmt.Sprint(drawStamp(t))),
				passkeyEntry{Deleted: rapid.Bool().Draw(t, "removed")})
			row.Sessions.Floor = signInID(drawStamp(t))
			row.NamesakeGeneration = uint64(drawStamp(t))
			row.SecretRevoked = drawStamp(t)
			row.Born = drawStamp(t)
			row.Reserved = drawStamp(t)
			row.Settings.CreateBuckets = crdt.LWW[bool]{Stamp: drawStamp(t), Value: rapid.Bool().Draw(t, "creates")}
		}
		return row
	}))
}

func TestKeyValidate(t *testing.T) {
	good := Key{ID: "GK0123", Secret: "secret+/=", Name: "for backups"}
	if err := good.Validate(); err != nil {
		t.Error(err)
	}
	for _, bad := range []Key{{ID: "GK", Secret: ""}, {Secret: "s"}, {ID: "a/b", Secret: "s"},
		{ID: "a b", Secret: "s"},
		{ID: "a\n", Secret: "s"}, {ID: KeyID(strings.Repeat("a", KeyIDMax+1)), Secret: "s"},
		{ID: "a", Secret: strings.Repeat("s", KeySecretMax+1)}, {
			ID:     "a",
			Secret: "s",
			Name:   strings.Repeat("n", KeyNameMax+1),
		}} {
		if err := bad.Validate(); !errors.Is(err, ErrInvalidKey) || strings.Contains(err.Error(), "sss") {
			t.Errorf("%#v: %v", bad, err)
		}
	}
	for _, format := range []string{"%v", "%+v", "%#v", "%s"} {
		if s := fmt.Sprintf(format, good); strings.Contains(s, "secret") {
			t.Errorf("%s tells the secret: %s", format, s)
		}
	}
}
