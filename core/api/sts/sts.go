// Package sts implements the actions of the AWS Security Token Service that identify a caller and issue temporary
// credentials. Clients send them as a POST to the root of the S3 endpoint, which reads the body, calls
// [Service.Handle] and writes the response.
//
// Issuing credentials writes nothing and sends no message; see identity.Session.
//
// Source: the AWS Security Token Service API reference, version 2011-06-15.
//
// This package is not public API, and may change at any time.
package sts

import (
	"context"
	"crypto/sha256"
	"encoding/xml"
	"maps"
	"net/url"
	"slices"

	"granary/core/api/internal/signer"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

const (
	// Namespace is the XML namespace of all responses.
	Namespace = "https://sts.amazonaws.com/doc/2011-06-15/"
	// AccountID is the AWS account of all principals.
	AccountID = "000000000000"
	// FormMax limits the form in the body of a request, in bytes.
	FormMax = 64 << 10
)

// Store looks up callers and issues their sessions. *identity.Store implements it.
type Store interface {
	signer.KeyStore
	// IssueSession returns temporary credentials for an access key, a user or a role.
	IssueSession(identity.Key, identity.Session) (identity.Credentials, error)
}

// Service serves STS on one node. It is safe for concurrent use.
type Service struct {
	Env   rt.Env
	Store Store
	// WebIdentity verifies the tokens of OpenID providers. If nil, no role can be assumed.
	WebIdentity *WebIdentity
}

// Request is an STS request whose body has been read.
type Request struct {
	auth.Request
	Form []byte // the body, of which more than FormMax bytes are refused
	ID   string // the request ID
	// Admit applies the endpoint's limits once the caller is known. who is nil for an unsigned request.
	Admit func(who *identity.Caller, v auth.Verified) error
	// Describe returns the properties of the request that conditions can test. It is called after Admit.
	Describe func() policy.Request
}

// Response is the result of a request. Action and Subject are also set after an error, as far as they are known.
type Response struct {
	Body    []byte // the XML document, without a declaration
	Action  string
	Subject string // the claim sub of a verified web identity token, or the access key that assumed a role
	// Issued is the ID of the new temporary credentials, SessionName their name, and Key the row behind them.
	Issued, Key identity.KeyID
	SessionName string
}

// call holds the state of one request.
type call struct {
	*Service
	ctx      context.Context
	request  *Request
	params   url.Values
	response Response
}

// Handle serves a request.
//
// Errors: *Error; any other error comes from Request.Admit or from the store, and has the meaning that it has in S3.
func (s *Service) Handle(ctx context.Context, r *Request) (Response, error) {
	c := &call{Service: s, ctx: ctx, request: r}
	if err := c.parseParams(); err != nil {
		return c.response, err
	}

	var run func() (result any, err error)
	switch c.params.Get("Action") {
	case "GetCallerIdentity":
		run = c.getCallerIdentity
	case "AssumeRole":
		run = c.assumeRole
	case "GetSessionToken":
		run = c.getSessionToken
	case "AssumeRoleWithWebIdentity":
		run = c.assumeRoleWithWebIdentity
	default:
		return c.response, newError("InvalidAction",
			"The supported STS actions are GetCallerIdentity, GetSessionToken, AssumeRole and "+
				"AssumeRoleWithWebIdentity. The IAM API is not supported: manage identities with `granary user`, "+
				"`granary group`, `granary role`, `granary key` and `granary policy`.")
	}

	c.response.Action = c.params.Get("Action")
	result, err := run()
	if err != nil {
		return c.response, translateError(err)
	}
	c.response.Body, err = xml.Marshal(struct {
		XMLName   xml.Name
		Result    any    // its XMLName names the element
		RequestID string `xml:"ResponseMetadata>RequestId"`
	}{xml.Name{Space: Namespace, Local: c.response.Action + "Response"}, result, r.ID})
	return c.response, err
}

// parseParams reads the parameters, which clients send in the form, in the query, or in both.
func (c *call) parseParams() (err error) {
	if len(c.request.Form) > FormMax {
		return newError("ValidationError", "The request body is too large.")
	}
	if c.params, err = url.ParseQuery(string(c.request.Form) + "&" + c.request.Query); err != nil {
		return newError("ValidationError", "A parameter is malformed.")
	}
	for _, name := range slices.Sorted(maps.Keys(c.params)) {
		if len(c.params[name]) > 1 {
			return newError("ValidationError", "The parameter %.40q is repeated.", name)
		}
	}
	return nil
}

// authenticate verifies the request's signature. It accepts any region, because STS is a global service for which
// clients choose the region independently of that of S3. Most clients do not send the hash of the body.
func (c *call) authenticate() (*identity.Caller, error) {
	r := c.request.Request
	r.PayloadHash = auth.PayloadHash(auth.Hashed, sha256.Sum256(c.request.Form))
	verifier := auth.Verifier{AnyRegion: true, Service: "sts"}
	var found identity.Signer
	v, err := verifier.Verify(&r, c.Env.Wall(), signer.SecretLookup(c.ctx, c.Store, &found))
	if err != nil {
		return nil, err
	}
	if v.Mechanism == auth.Anonymous {
		return nil, newError("MissingAuthenticationToken", "The request must be signed.")
	}
	who, err := c.Store.ResolveCaller(c.ctx, found, string(v.Secret))
	if err != nil {
		return nil, err
	}
	return who, c.request.Admit(who, v)
}

// getCallerIdentity handles GetCallerIdentity, with which tools such as Terraform check their credentials. No
// policy can deny it.
func (c *call) getCallerIdentity() (any, error) {
	who, err := c.authenticate()
	if err != nil {
		return nil, err
	}
	sessionName := ""
	if who.Session != nil {
		sessionName = who.Session.Name
	}
	return struct {
		XMLName xml.Name `xml:"GetCallerIdentityResult"`
		ARN     string   `xml:"Arn"`
		UserID  string   `xml:"UserId"`
		Account string
	}{ARN: formatARN(who.ID(), sessionName), UserID: string(who.ID()), Account: AccountID}, nil
}
