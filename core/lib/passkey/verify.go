package passkey

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"net/url"

	"github.com/go-webauthn/webauthn/protocol"
	"github.com/go-webauthn/webauthn/protocol/webauthncose"
)

// Size limits, in bytes. WebAuthn itself limits credential IDs to 1023 bytes.
const (
	publicKeyMax    = 600 // enough for RSA with 4096 bits
	registrationMax = 16 << 10
)

// Arguments of the library's Verify methods.
const (
	allowCrossOrigin    = false
	requireVerification = true
	requirePresence     = true
)

// ErrInvalid means that the response of an authenticator is malformed or has failed verification.
var ErrInvalid = errors.New("the passkey was not accepted")

// Algorithms returns the COSE identifiers of the supported signature algorithms, in order of preference.
func Algorithms() []int {
	return []int{int(webauthncose.AlgES256), int(webauthncose.AlgEdDSA), int(webauthncose.AlgRS256)}
}

// RelyingParty is the website to which passkeys belong.
type RelyingParty struct {
	// ID is the host name. Browsers offer a passkey to all of its ports and subdomains.
	ID string
	// Origin is the only origin whose responses are accepted, because the others may serve uploaded pages.
	Origin string
}

// NewRelyingParty returns the relying party of an origin. ok is false unless it has HTTPS and a host name.
func NewRelyingParty(origin string) (p RelyingParty, ok bool) {
	u, err := url.Parse(origin)
	if err != nil || u.Scheme != "https" || u.Hostname() == "" {
		return p, false
	}
	if _, err := netip.ParseAddr(u.Hostname()); err == nil {
		return p, false
	}
	return RelyingParty{ID: u.Hostname(), Origin: origin}, true
}

// Credential is the public part of a passkey.
type Credential struct {
	ID        []byte `cbor:"1,keyasint"` // chosen by the authenticator
	PublicKey []byte `cbor:"2,keyasint"` // a COSE key
	Host      string `cbor:"3,keyasint"` // the ID of the relying party
}

// Registration is the result of navigator.credentials.create, with the challenge that it answers.
type Registration struct {
	Challenge, ClientData, AttestationObject []byte
}

// Assertion is the result of navigator.credentials.get, with the challenge that it answers.
type Assertion struct {
	Challenge, CredentialID, UserHandle, ClientData, AuthenticatorData, Signature []byte
}

// VerifyRegistration returns the credential that an authenticator has created.
//
// Errors: ErrInvalid.
func (p RelyingParty) VerifyRegistration(ctx context.Context, r Registration) (Credential, error) {
	if size := len(r.ClientData) + len(r.AttestationObject); size > registrationMax {
		return Credential{}, fmt.Errorf("%w: it has %d bytes; at most %d", ErrInvalid, size, registrationMax)
	}
	var data protocol.ParsedCredentialCreationData
	raw := &data.Raw.AttestationResponse
	raw.ClientDataJSON, raw.AttestationObject = r.ClientData, r.AttestationObject
	response, err := raw.Parse()
	if err != nil {
		return Credential{}, wrapInvalid(err)
	}

	// Some browsers send an attestation although none was requested. It is discarded, because every make of
	// authenticator is welcome, and because the library would check its certificates against the system clock.
	object := &response.AttestationObject
	object.Format, object.AttStatement = string(protocol.AttestationFormatNone), nil
	attested := object.AuthData.AttData
	data.Response, data.RawID = *response, attested.CredentialID

	var algorithms []protocol.CredentialParameter
	for _, id := range Algorithms() {
		algorithms = append(algorithms, protocol.CredentialParameter{
			Type:      protocol.PublicKeyCredentialType,
			Algorithm: webauthncose.COSEAlgorithmIdentifier(id),
		})
	}
	challenge := base64.RawURLEncoding.EncodeToString(r.Challenge)
	if _, err := data.Verify(ctx, challenge, p.ID, []string{p.Origin}, nil, nil,
		protocol.TopOriginExplicitVerificationMode, allowCrossOrigin, requireVerification, requirePresence, nil,
		algorithms, protocol.AttestationPolicy{}, protocol.SignaturePolicy{}); err != nil {
		return Credential{}, wrapInvalid(err)
	}
	c := Credential{ID: attested.CredentialID, PublicKey: attested.CredentialPublicKey, Host: p.ID}
	return c, wrapInvalid(c.validate())
}

// validate rejects a credential that is too large to store, or with which nobody could sign in.
func (c Credential) validate() error {
	switch {
	case len(c.ID) == 0:
		return errors.New("its ID is empty")
	case len(c.PublicKey) > publicKeyMax:
		return fmt.Errorf("its public key has %d bytes; at most %d", len(c.PublicKey), publicKeyMax)
	}
	_, err := webauthncose.ParsePublicKey(c.PublicKey)
	return err
}

// VerifyAssertion checks that the holder of a credential has signed the assertion's challenge at p.Origin.
//
// Errors: ErrInvalid.
func (p RelyingParty) VerifyAssertion(c Credential, a Assertion) error {
	if c.Host != p.ID {
		return fmt.Errorf("%w: it belongs to another host name", ErrInvalid)
	}
	var raw protocol.CredentialAssertionResponse
	raw.ID, raw.RawID = base64.RawURLEncoding.EncodeToString(c.ID), a.CredentialID
	raw.Type = string(protocol.PublicKeyCredentialType)
	response := &raw.AssertionResponse
	response.ClientDataJSON = a.ClientData
	response.AuthenticatorData, response.Signature = a.AuthenticatorData, a.Signature
	data, err := raw.Parse()
	if err != nil {
		return wrapInvalid(err)
	}
	return wrapInvalid(data.Verify(base64.RawURLEncoding.EncodeToString(a.Challenge), p.ID, "", []string{p.Origin},
		nil, nil, protocol.TopOriginExplicitVerificationMode, allowCrossOrigin, requireVerification, requirePresence,
		c.PublicKey, protocol.SignaturePolicy{}))
}

// wrapInvalid returns ErrInvalid with a cause, or nil if there is none.
func wrapInvalid(cause error) error {
	if cause == nil {
		return nil
	}
	return fmt.Errorf("%w: %.200s", ErrInvalid, cause)
}
