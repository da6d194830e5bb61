package sts

import (
	"encoding/xml"
	"errors"
	"strings"

	"granary/core/lib/oidc"
	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// WebIdentity holds the dependencies for assuming roles.
type WebIdentity struct {
	Roles *identity.Store // also stores the providers
	OIDC  *oidc.Client
}

// assumeRoleWithWebIdentity handles AssumeRoleWithWebIdentity, which exchanges the token of an OpenID provider for
// temporary credentials of a role. The token is the only proof, so a signature on the request is ignored.
func (c *call) assumeRoleWithWebIdentity() (any, error) {
	if err := c.request.Admit(nil, auth.Verified{}); err != nil {
		return nil, err
	}
	_, name, _ := strings.Cut(c.params.Get("RoleArn"), ":role/")
	if identity.CheckIdentityName(name) != nil {
		return nil, newError("ValidationError", "RoleArn must have the form arn:aws:iam::%s:role/NAME.", AccountID)
	}

	p, claims, err := c.verifyWebIdentity()
	if err != nil {
		return nil, err
	}
	c.response.Subject = claims.Text("sub")

	role, rule, err := c.WebIdentity.Roles.SingleSignOn.MatchRole(c.ctx, identity.RoleID(name), p.Issuer, claims)
	if err != nil {
		return nil, err
	}
	who, err := c.WebIdentity.Roles.CallerFor(c.ctx, role.ID, "")
	if err == nil {
		err = who.CheckIssuing(c.request.Describe(), role.ID, policy.AssumeRoleWithWebIdentity)
	}
	if err != nil {
		return nil, err
	}

	issued, err := c.issueCredentials(role, rule)
	return struct {
		XMLName xml.Name `xml:"AssumeRoleWithWebIdentityResult"`
		issuedCredentials
		SubjectFromWebIdentityToken, Provider, Audience string
	}{
		issuedCredentials:           issued,
		SubjectFromWebIdentityToken: c.response.Subject,
		Provider:                    p.Issuer,
		Audience:                    p.Audience,
	}, err
}

// verifyWebIdentity returns the provider and the verified claims of the request's token. It fetches nothing for an
// issuer that is not configured.
func (c *call) verifyWebIdentity() (p identity.Provider, claims oidc.Claims, err error) {
	// Clients send the content of a file, which often ends with a newline.
	token, err := oidc.ParseToken(strings.TrimSpace(c.params.Get("WebIdentityToken")))
	if err != nil {
		return p, nil, err
	}

	if c.WebIdentity != nil {
		p, err = c.WebIdentity.Roles.Providers.Get(c.ctx, token.Issuer())
	}
	if err != nil && !errors.Is(err, identity.ErrNoSuchProvider) {
		return p, nil, err
	}
	if p.Audience == "" {
		return p, nil, newError("InvalidIdentityToken", "No provider with the issuer %.200q has an audience for roles.",
			token.Issuer())
	}

	claims, err = c.WebIdentity.OIDC.Verify(c.ctx, oidc.Provider{Issuer: p.Issuer, JWKS: p.JWKS}, token, p.Audience)
	if errors.Is(err, oidc.ErrProvider) { // the cause can name internal addresses, and the client is a stranger
		return p, nil, newError("IDPCommunicationError", "The keys of %s are unavailable: see the node's log.",
			p.Issuer)
	}
	return p, claims, err
}
