package check

import (
	"testing"
	"time"
)

func TestCredentials(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		use  CredentialUse
		want ViolationKind
	}{
		{use: CredentialUse{Start: 31 * s, Succeeded: true}, want: ""},
		{use: CredentialUse{Start: 32 * s, Succeeded: true}, want: LateRevocation},
		{use: CredentialUse{Succeeded: true, Forbidden: true}, want: ExcessiveAccess},
		{use: CredentialUse{End: 19 * s, Denied: true}, want: ValidCredentialRefused},
		{use: CredentialUse{End: 19 * s, MustAnswer: true}, want: ValidCredentialRefused},
		{use: CredentialUse{End: 19 * s}, want: ""},
		{use: CredentialUse{End: 20 * s, Denied: true}, want: ""},
	} {
		var got ViolationKind
		h := CredentialHistory{RevocationBegan: 20 * s, RevocationAcked: 21 * s, Uses: []CredentialUse{c.use}}
		for _, v := range Credentials(&h, 10*s) {
			got = v.Kind
		}
		if got != c.want {
			t.Errorf("%+v: got %q, want %q", c.use, got, c.want)
		}
	}
	if found := UniqueUserNames([]SignIn{{"a", "anna"}, {"a", "anna"}, {"b", "anna"}}); len(found) != 1 {
		t.Errorf("two subjects with one name: %v", found)
	}
}
