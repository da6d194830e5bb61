package passkey_test

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"granary/core/lib/passkey"
	"granary/sim/securitykey"
)

var (
	party     = passkey.RelyingParty{ID: "home.example", Origin: "https://home.example:3903"}
	challenge = []byte("a challenge of some length")
)

type authenticator = securitykey.Authenticator

func registerPhone(t testing.TB) (*authenticator, passkey.Credential) {
	t.Helper()
	phone := securitykey.New(party, "anna", "phone")
	c, err := party.VerifyRegistration(t.Context(), phone.Register(challenge))
	if err = errors.Join(err, party.VerifyAssertion(c, phone.Assert(challenge))); err != nil {
		t.Fatal(err)
	}
	return phone, c
}

func TestNewRelyingParty(t *testing.T) {
	for _, c := range []struct{ origin, id string }{
		{origin: party.Origin, id: party.ID},
		{origin: "https://localhost", id: "localhost"},
		{origin: "", id: ""},
		{origin: "http://home.example", id: ""},
		{origin: "https://192.0.2.1:3903", id: ""},
		{origin: "https://[2001:db8::1]", id: ""},
	} {
		if p, ok := passkey.NewRelyingParty(c.origin); p.ID != c.id || ok != (c.id != "") {
			t.Errorf("%q: got %q, %t, want %q", c.origin, p.ID, ok, c.id)
		}
	}
}

func TestBothCeremoniesReject(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*authenticator)
	}{
		{name: "the port of S3", change: func(a *authenticator) { a.Party.Origin = "https://home.example:3900" }},
		{name: "a subdomain", change: func(a *authenticator) { a.Party.Origin = "https://www.home.example:3903" }},
		{name: "another relying party", change: func(a *authenticator) { a.Party.ID = "other.example" }},
		{name: "a frame", change: func(a *authenticator) { a.CrossOrigin = true }},
		{name: "an unverified user", change: func(a *authenticator) { a.Flags = securitykey.UserPresent }},
		{name: "an absent user", change: func(a *authenticator) { a.Flags = securitykey.UserVerified }},
		{name: "a long ID", change: func(a *authenticator) { a.CredentialID = make([]byte, 1024) }},
	} {
		phone, credential := registerPhone(t)
		c.change(phone)
		_, err := party.VerifyRegistration(t.Context(), phone.Register(challenge))
		if !errors.Is(err, passkey.ErrInvalid) {
			t.Errorf("registration with %s: %v", c.name, err)
		}
		if err := party.VerifyAssertion(credential, phone.Assert(challenge)); !errors.Is(err, passkey.ErrInvalid) {
			t.Errorf("assertion with %s: %v", c.name, err)
		}
	}
}

func TestResponseIsBoundToChallengeAndHost(t *testing.T) {
	phone, credential := registerPhone(t)
	r, a := phone.Register(challenge), phone.Assert(challenge)
	r.Challenge, a.Challenge = []byte("another"), []byte("another")
	_, err := party.VerifyRegistration(t.Context(), r)
	phone.Party, _ = passkey.NewRelyingParty("https://other.example")
	for i, err := range []error{err, party.VerifyAssertion(credential, a),
		phone.Party.VerifyAssertion(credential, phone.Assert(challenge))} {
		if !errors.Is(err, passkey.ErrInvalid) {
			t.Errorf("case %d: %v", i, err)
		}
	}
}

func TestPublicKeyLimits(t *testing.T) {
	const rs256, rs1 = -257, -65535
	for _, c := range []struct {
		algorithm, bits int
		want            error
	}{
		{algorithm: rs256, bits: 4096, want: nil},
		{algorithm: rs256, bits: 8192, want: passkey.ErrInvalid},
		{algorithm: rs1, bits: 2048, want: passkey.ErrInvalid},
	} {
		a := securitykey.New(party, "anna", "laptop")
		a.PublicKey = map[int]any{1: 3, 3: c.algorithm, -1: bytes.Repeat([]byte{0xc1}, c.bits/8), -2: []byte{1, 0, 1}}
		if _, err := party.VerifyRegistration(t.Context(), a.Register(challenge)); !errors.Is(err, c.want) {
			t.Errorf("algorithm %d with %d bits: got %v, want %v", c.algorithm, c.bits, err, c.want)
		}
	}
}

// FuzzAssertion checks that only the response which the device has signed is accepted.
//
//fuzz:strangers
func FuzzAssertion(f *testing.F) {
	phone, credential := registerPhone(f)
	signed := phone.Assert(challenge)
	f.Add(signed.ClientData, signed.AuthenticatorData, signed.Signature)
	f.Fuzz(func(t *testing.T, client, data, signature []byte) {
		a := signed
		a.ClientData = client
		a.AuthenticatorData = data
		a.Signature = signature
		if err := party.VerifyAssertion(credential, a); (err == nil) != reflect.DeepEqual(a, signed) {
			t.Errorf("%+v: %v", a, err)
		}
	})
}

// FuzzRegistration checks that no key which can be registered accepts the signature of another device.
//
//fuzz:others
func FuzzRegistration(f *testing.F) {
	seed := securitykey.New(party, "anna", "phone").Register(challenge)
	forged := securitykey.New(party, "anna", "thief").Assert(challenge)
	f.Add(seed.ClientData, seed.AttestationObject)
	f.Fuzz(func(t *testing.T, client, object []byte) {
		r := seed
		r.ClientData, r.AttestationObject = client, object
		c, err := party.VerifyRegistration(t.Context(), r)
		if err == nil {
			forged.CredentialID = c.ID
			err = party.VerifyAssertion(c, forged)
		}
		if !errors.Is(err, passkey.ErrInvalid) {
			t.Errorf("%+v: %v", c, err)
		}
	})
}
