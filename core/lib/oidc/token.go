package oidc

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/go-jose/go-jose/v4"
)

const (
	// TokenMax is the maximum size of a token, in bytes.
	TokenMax = 16 << 10
	// leeway is the tolerated difference between the clocks of the provider and this node.
	leeway = time.Minute
)

// algorithms lists the accepted signature algorithms. With a symmetric one, a public key could serve as a secret.
var algorithms = []jose.SignatureAlgorithm{jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512,
	jose.ES256, jose.ES384, jose.ES512, jose.EdDSA}

// Claims holds the claims of a token, as encoding/json decodes them.
type Claims map[string]any

// Text returns the value of a claim, or "" if it is missing or not a string.
func (c Claims) Text(name string) string {
	text, _ := c[name].(string)
	return text
}

// hasAudience reports whether the claim aud is the given audience, or a list that contains it.
func (c Claims) hasAudience(audience string) bool {
	list, _ := c["aud"].([]any)
	return audience != "" && (c.Text("aud") == audience || slices.Contains(list, any(audience)))
}

// Token is a parsed JSON Web Token that has not been verified.
type Token struct {
	signed *jose.JSONWebSignature
	claims Claims
}

// ParseToken parses a signed token in the compact serialization.
//
// Errors: ErrInvalidToken, whose text never contains the token.
func ParseToken(text string) (*Token, error) {
	if len(text) > TokenMax {
		return nil, fmt.Errorf("%w: %d bytes, at most %d", ErrInvalidToken, len(text), TokenMax)
	}
	signed, err := jose.ParseSignedCompact(text, algorithms)
	if err != nil {
		return nil, fmt.Errorf("%w: want a JWT that is signed with an RS, PS, ES or EdDSA algorithm", ErrInvalidToken)
	}
	t := &Token{signed: signed}
	if json.Unmarshal(signed.UnsafePayloadWithoutVerification(), &t.claims) != nil || t.Issuer() == "" {
		return nil, fmt.Errorf("%w: its payload is not a JSON object with the claim iss", ErrInvalidToken)
	}
	return t, nil
}

// Issuer returns the unverified issuer. Its only safe use is to select one of the configured providers.
func (t *Token) Issuer() string { return t.claims.Text("iss") }

// Verify checks that a provider issued a token for an audience and that the token is valid now, and returns its
// claims. No token is valid for the empty audience.
//
// Errors: ErrInvalidToken, ErrExpiredToken, ErrProvider.
func (c *Client) Verify(ctx context.Context, p Provider, t *Token, audience string) (Claims, error) {
	if t.Issuer() != p.Issuer {
		return nil, fmt.Errorf("%w: its issuer is %.200q, not %q", ErrInvalidToken, t.Issuer(), p.Issuer)
	}
	if err := c.verifySignature(ctx, p, t.signed); err != nil {
		return nil, err
	}

	now := c.env.Wall()
	expires, hasExpiry := t.claims["exp"].(float64)
	notBefore, hasStart := t.claims["nbf"].(float64)
	switch {
	case !t.claims.hasAudience(audience):
		return nil, fmt.Errorf("%w: its audience is %.200v, not %q", ErrInvalidToken, t.claims["aud"], audience)
	case t.claims.Text("sub") == "" || !hasExpiry:
		return nil, fmt.Errorf("%w: the claims sub and exp are required", ErrInvalidToken)
	case expires <= float64(now.Add(-leeway).Unix()):
		return nil, ErrExpiredToken
	case notBefore > float64(now.Add(leeway).Unix()),
		!hasStart && t.claims["nbf"] != nil: // the claim is present, but not a number
		return nil, fmt.Errorf("%w: it is not valid yet, according to its claim nbf", ErrInvalidToken)
	}
	return t.claims, nil
}

// verifySignature checks a signature against the provider's keys. Keys and URLs in the token's header are ignored.
func (c *Client) verifySignature(ctx context.Context, p Provider, signed *jose.JSONWebSignature) (err error) {
	header := signed.Signatures[0].Header
	isCandidate := func(k jose.JSONWebKey) bool {
		return (header.KeyID == "" || k.KeyID == header.KeyID) && (k.Algorithm == "" || k.Algorithm == header.Algorithm)
	}

	m := new(metadata)
	if p.JWKS != "" {
		m.keys, err = parseKeys([]byte(p.JWKS))
	} else {
		m, err = c.cachedMetadata(ctx, p, func(m *metadata) bool { return slices.ContainsFunc(m.keys, isCandidate) })
	}
	if err != nil {
		return err
	}

	for _, k := range m.keys {
		if isCandidate(k) {
			if _, err := signed.Verify(k.Key); err == nil {
				return nil
			}
		}
	}
	return fmt.Errorf("%w: it is not signed by a key of %s", ErrInvalidToken, p.Issuer)
}
