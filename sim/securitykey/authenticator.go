// Package securitykey provides a deterministic software authenticator for tests.
//
// This package is not public API, and may change at any time.
package securitykey

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/fxamacker/cbor/v2"

	"granary/core/lib/passkey"
	"granary/core/rt"
)

// Flags of the authenticator data.
const (
	UserPresent   = 0x01
	UserVerified  = 0x04
	hasCredential = 0x40
)

// Authenticator acts as a browser with one Ed25519 passkey. Tests change its fields to make it misbehave.
type Authenticator struct {
	Party        passkey.RelyingParty
	UserHandle   []byte
	CredentialID []byte
	Flags        byte
	CrossOrigin  bool
	Key          ed25519.PrivateKey
	PublicKey    map[int]any // the parameters of the COSE key
}

// New returns an authenticator whose passkey is derived from the name of a device.
func New(p passkey.RelyingParty, userHandle, device string) *Authenticator {
	seed := sha256.Sum256([]byte(device))
	key := ed25519.NewKeyFromSeed(seed[:])
	return &Authenticator{
		Party:        p,
		UserHandle:   []byte(userHandle),
		CredentialID: []byte("passkey of " + device),
		Flags:        UserPresent | UserVerified,
		Key:          key,
		PublicKey:    map[int]any{1: 1, 3: -8, -1: 6, -2: key.Public()}, // RFC 9053, section 7.2
	}
}

// Register answers a challenge as navigator.credentials.create does, with self attestation.
func (a *Authenticator) Register(challenge []byte) passkey.Registration {
	var aaguid [16]byte
	idLength := binary.BigEndian.AppendUint16(nil, uint16(len(a.CredentialID)))
	data := slices.Concat(a.encodeHeader(hasCredential), aaguid[:], idLength, a.CredentialID, encodeCBOR(a.PublicKey))
	client := a.encodeClientData("webauthn.create", challenge)
	return passkey.Registration{
		Challenge:  challenge,
		ClientData: client,
		AttestationObject: encodeCBOR(map[string]any{
			"fmt":      "packed",
			"authData": data,
			"attStmt":  map[string]any{"alg": -8, "sig": a.signData(data, client)},
		}),
	}
}

// Assert answers a challenge as navigator.credentials.get does.
func (a *Authenticator) Assert(challenge []byte) passkey.Assertion {
	data, client := a.encodeHeader(0), a.encodeClientData("webauthn.get", challenge)
	return passkey.Assertion{
		Challenge:         challenge,
		CredentialID:      a.CredentialID,
		UserHandle:        a.UserHandle,
		ClientData:        client,
		AuthenticatorData: data,
		Signature:         a.signData(data, client),
	}
}

// encodeHeader returns the start of the authenticator data, with a signature counter of zero.
func (a *Authenticator) encodeHeader(flags byte) []byte {
	hash := sha256.Sum256([]byte(a.Party.ID))
	return append(hash[:], a.Flags|flags, 0, 0, 0, 0)
}

func (a *Authenticator) encodeClientData(ceremony string, challenge []byte) []byte {
	return fmt.Appendf(nil, `{"type":%q,"challenge":%q,"origin":%q,"crossOrigin":%t}`, ceremony,
		base64.RawURLEncoding.EncodeToString(challenge), a.Party.Origin, a.CrossOrigin)
}

func (a *Authenticator) signData(data, client []byte) []byte {
	hash := sha256.Sum256(client)
	return ed25519.Sign(a.Key, slices.Concat(data, hash[:]))
}

func encodeCBOR(v any) (encoded []byte) {
	mode, err := cbor.CTAP2EncOptions().EncMode()
	if err == nil {
		encoded, err = mode.Marshal(v)
	}
	if err != nil {
		rt.Break("securitykey: %v", err)
	}
	return encoded
}
