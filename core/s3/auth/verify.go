package auth

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// SecretLookup returns the valid secrets of an access key: normally one, or the new and the previous secret during
// a rotation. It returns ErrUnknownKey or ErrKeyExpired, possibly wrapped, if the key is not valid, and any
// other error if the lookup failed. It may block; Verify holds no lock while calling it.
//
// token is the session token of temporary credentials, or empty. The verifier does not interpret it, so the
// secrets must depend on it. The lookup returns ErrSessionToken or ErrSessionExpired if it is not valid.
type SecretLookup func(id KeyID, token string) ([]Secret, error)

// Verifier authenticates requests for one region and service.
//
// Service is required, and so is Region unless AnyRegion is set. A Verifier is safe for concurrent use.
type Verifier struct {
	Region  string
	Service string // "s3", "k2v"
	// AnyRegion accepts signatures for every region, including the empty one.
	AnyRegion bool
	// PathTwice escapes the path a second time before signing, as every AWS service except S3 does.
	PathTwice bool
	// V2 selects the requests for which Signature Version 2 is accepted.
	V2 SigV2Mode
}

// Verified is the result of authenticating a request: its signer, and how the signature covers its body.
type Verified struct {
	Mechanism Mechanism
	Key       KeyID  // empty when Anonymous
	Secret    Secret // the secret that produced the signature
	Payload   Payload
	V2        bool // the signature is of Version 2
	// At is the signing time. It is zero for anonymous requests and for Version 2 presigned URLs, which do
	// not include it.
	At time.Time
	// PresignedSignature is the signature of a presigned URL or POST form, which the signer may have shared
	// with others. It is empty for other requests.
	PresignedSignature string
}

// Verify checks the signature of a request at the time now.
//
// A request without credentials is not an error: its Mechanism is Anonymous. All checks that need no secret
// precede the key lookup, so invalid requests are rejected without blocking and in bounded memory.
//
// Errors: an *Error for invalid credentials, dates, headers or signature; errors of lookup, wrapped.
// Cost: five HMACs for each secret; linear in the size of the request head.
// Source: "Authenticating Requests (AWS Signature Version 4)" in the S3 API reference.
func (v *Verifier) Verify(r *Request, now time.Time, lookup SecretLookup) (Verified, error) {
	params, err := parseQuery(r.Query)
	if err != nil {
		return Verified{}, err
	}
	if isV2(r, params) {
		return v.verifyV2(r, params, now, lookup)
	}

	c, err := parseClaim(r, params)
	if err != nil {
		return Verified{}, err
	}
	if c.mechanism == Anonymous {
		return verifyAnonymous(r)
	}

	payload, err := v.validateClaim(r, &c, now)
	if err != nil {
		return Verified{}, err
	}
	canonical, err := appendCanonicalRequest(make([]byte, 0, 1024), r, &c, v.PathTwice)
	if err != nil {
		return Verified{}, err
	}
	toSign := c.stringToSign(canonical)

	secret, key, err := findSigningSecret(&c, toSign, lookup)
	if err != nil {
		return Verified{}, err
	}
	if secret == "" {
		e := verifyError(ErrSignature, "", explainMismatch(r, c.signedHeaders))
		e.Mechanism = c.mechanism
		e.CanonicalRequest = string(canonical)
		e.StringToSign = string(toSign)
		return Verified{}, e
	}

	// The signature of each chunk covers the previous one, starting with the signature of the request.
	if payload.Mode.hasSignedChunks() {
		payload.chain = newSignatureChain(&key, &c)
	}

	verified := c.verified(secret, c.signature[:])
	verified.Payload = payload
	return verified, nil
}

// findSigningSecret returns the secret of the access key that produces the claimed signature over text, and the
// signing key derived from it. The secret is empty if there is no match.
func findSigningSecret(c *authClaim, text []byte, lookup SecretLookup) (Secret, signingKey, error) {
	secrets, err := lookupSecrets(c.key, c.token, lookup)
	if err != nil {
		return "", signingKey{}, err
	}
	for _, secret := range secrets {
		key := deriveKey(secret, c.scope)
		if made := key.sign(text); constantTimeEqual(&made, &c.signature) {
			return secret, key, nil
		}
	}
	return "", signingKey{}, nil
}

// ClaimedKey returns the access key ID named by a request, without verifying the signature. It returns "" if
// there is none.
func ClaimedKey(r *Request) KeyID {
	params, err := parseQuery(r.Query)
	if err != nil {
		return ""
	}
	if isV2(r, params) {
		c, _ := parseV2(r, params)
		return c.key
	}
	c, _ := parseClaim(r, params)
	return c.key
}

// parseClaim parses a request's SigV4 credentials from the Authorization header or the query.
func parseClaim(r *Request, params []queryParam) (c authClaim, err error) {
	inQuery := hasParam(params, "X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Signature")
	authorization, n := r.firstHeader("Authorization")
	usesHeaderAndQuery := n == 1 && inQuery
	switch {
	case n > 1 || usesHeaderAndQuery:
		return authClaim{}, verifyError(ErrTwoMechanisms, "Authorization",
			"use either one Authorization header or query parameters")
	case n == 1:
		c, err = parseAuthorization(authorization)
	case inQuery:
		c, err = parsePresigned(params)
	}
	c.params = params
	return c, err
}

// verifyAnonymous returns the result for a request without SigV4 credentials, which may use any payload mode
// except signed chunks.
func verifyAnonymous(r *Request) (Verified, error) {
	value, err := r.singleHeader("X-Amz-Content-Sha256")
	if err != nil {
		return Verified{}, err
	}
	if value == "" {
		return Verified{}, nil
	}
	p, err := parsePayload(value)
	if err != nil {
		return Verified{}, err
	}
	if p.Mode.hasSignedChunks() {
		return Verified{}, verifyError(ErrMalformedContentSHA256, "X-Amz-Content-Sha256",
			"signed chunks require Signature Version 4")
	}
	return Verified{Payload: p}, nil
}

// validateClaim performs all checks that need no secret: scope, dates, signed headers and payload mode.
func (v *Verifier) validateClaim(r *Request, c *authClaim, now time.Time) (Payload, error) {
	var err error
	if c.token, err = findSessionToken(r, c.params); err != nil {
		return Payload{}, err
	}
	if err := v.checkScope(c); err != nil {
		return Payload{}, err
	}
	if c.mechanism == ByHeader {
		if err := c.readDate(r); err != nil {
			return Payload{}, err
		}
	}

	if err := c.checkTime(now); err != nil {
		return Payload{}, err
	}
	if err := c.checkSignedHeaders(r); err != nil {
		return Payload{}, err
	}
	return c.parsePayloadMode(r)
}

// findSessionToken returns the session token in the header or the query of a request, or "". Presigned URLs of
// Signature Version 2 have the name in lower case.
func findSessionToken(r *Request, params []queryParam) (token string, err error) {
	if _, n := r.firstHeader("X-Amz-S3session-Token"); n > 0 {
		return "", verifyError(ErrSessionToken, "X-Amz-S3session-Token", "directory buckets are not supported")
	}
	if token, err = r.singleHeader(sessionTokenName); err != nil {
		return "", err
	}
	for _, p := range params {
		if strings.EqualFold(p.name, sessionTokenName) {
			value := unescapeComponent(p.value)
			if token != "" && token != value {
				return "", verifyError(ErrSessionToken, sessionTokenName, "send only one token")
			}
			token = value
		}
	}
	return token, nil
}

// sessionTokenName is the name of the header, query parameter or form field that holds a session token.
const sessionTokenName = "X-Amz-Security-Token"

// RegionAuto is accepted besides the verifier's region. Clients that were written for Cloudflare R2 sign for it.
const RegionAuto = "auto"

// checkScope compares the credential's region and service with the verifier's.
func (v *Verifier) checkScope(c *authClaim) error {
	if c.scope.region != v.Region && c.scope.region != RegionAuto && !v.AnyRegion {
		e := c.malformedError("Credential", "the region is wrong; expecting '"+v.Region+"'")
		e.Region = v.Region
		return e
	}
	if c.scope.service != v.Service {
		return c.malformedError("Credential", "the service is wrong; expecting '"+v.Service+"'")
	}
	return nil
}

// readDate reads the signing time from the x-amz-date header, falling back to Date.
func (c *authClaim) readDate(r *Request) error {
	value, err := r.singleHeader("X-Amz-Date")
	if err != nil {
		return err
	}
	if value != "" {
		return c.setAmzDate(value)
	}
	if value, err = r.singleHeader("Date"); err != nil {
		return err
	}
	if value == "" {
		return verifyError(ErrMissingDate, "X-Amz-Date", "send YYYYMMDDTHHMMSSZ")
	}

	at, ok := parseDate(value)
	if !ok {
		return verifyError(ErrMalformedDate, "Date", "send X-Amz-Date as YYYYMMDDTHHMMSSZ")
	}
	c.signedAt, c.amzDate = at, at.Format(amzLayout)
	return nil
}

// parseDate parses a request date in any of the formats that clients send.
func parseDate(value string) (time.Time, bool) {
	for _, layout := range [...]string{"Mon, 02 Jan 2006 15:04:05 GMT", time.RFC1123Z, amzLayout} {
		if at, err := time.Parse(layout, value); err == nil {
			return at.UTC(), true
		}
	}
	return time.Time{}, false
}

// checkTime checks that the credential's date matches the signing time, and that the request is valid at now.
func (c *authClaim) checkTime(now time.Time) error {
	if c.scope.day != c.amzDate[:len(dayLayout)] {
		return c.malformedError("Credential", "the credential's date differs from the request date")
	}
	ahead := c.signedAt.Sub(now)
	switch {
	case c.mechanism == ByQuery && ahead > SkewMax:
		return verifyError(ErrNotYetValid, "X-Amz-Date="+c.amzDate, "")
	case c.mechanism == ByQuery && -ahead > c.expires:
		return verifyError(ErrExpired, "presigned URL", "expired at "+c.signedAt.Add(c.expires).Format(time.RFC3339))
	case c.mechanism == ByHeader:
		return checkSkew(c.signedAt, now)
	}
	return nil
}

// checkSkew rejects a signing time that differs from the server's time by more than SkewMax.
func checkSkew(at, now time.Time) error {
	if at.Sub(now).Abs() <= SkewMax {
		return nil
	}
	return verifyError(ErrSkew, "X-Amz-Date="+at.Format(amzLayout),
		"the server's time is "+now.UTC().Format(time.RFC3339)+"; the difference must be at most 15 minutes")
}

// checkSignedHeaders rejects a request unless Host and all of its x-amz-* headers are signed.
func (c *authClaim) checkSignedHeaders(r *Request) error {
	unsigned := ""
	if !slices.Contains(c.signedHeaders, "host") {
		unsigned = "host"
	}
	for name := range r.Header { //det:ok the least name wins in any order
		if !IsAmzHeader(name) || c.signsAsPayloadHash(name, r.Header[name]) {
			continue
		}
		lower := strings.ToLower(name)
		if _, isSigned := slices.BinarySearch(c.signedHeaders, lower); !isSigned {
			unsigned = min(lower, cmp.Or(unsigned, lower))
		}
	}
	if unsigned != "" {
		return verifyError(ErrUnsignedHeader, unsigned, "sign host and every x-amz-* header that is sent")
	}
	return nil
}

// signsAsPayloadHash reports whether a header is the x-amz-content-sha256 that becomes the last line of the canonical
// request. The signature then covers it even if SignedHeaders omits it. The parameter of a presigned URL takes
// precedence there, so a header that contradicts the parameter is not covered.
func (c *authClaim) signsAsPayloadHash(name string, values []string) bool {
	return name == "X-Amz-Content-Sha256" && len(values) == 1 && (c.payloadHash == "" || c.payloadHash == values[0])
}

// parsePayloadMode reads the payload mode from the header, or from the query of a presigned URL.
func (c *authClaim) parsePayloadMode(r *Request) (Payload, error) {
	if r.PayloadHash != "" {
		c.payloadHash = r.PayloadHash
		return parsePayload(r.PayloadHash)
	}

	value, err := r.singleHeader("X-Amz-Content-Sha256")
	if err != nil {
		return Payload{}, err
	}

	if c.mechanism == ByHeader {
		if value == "" {
			return Payload{}, verifyError(ErrMissingContentSHA256, "X-Amz-Content-Sha256",
				"send the body's hash or UNSIGNED-PAYLOAD")
		}
		c.payloadHash = value
		return parsePayload(value)
	}

	c.payloadHash = cmp.Or(c.payloadHash, value, modeNames[Unsigned])

	p, err := parsePayload(c.payloadHash)
	if err == nil && p.Mode.hasSignedChunks() {
		err = verifyError(ErrMalformedContentSHA256, "X-Amz-Content-Sha256", "a presigned URL cannot sign chunks")
	}
	return p, err
}

// lookupSecrets calls lookup and converts its errors to the errors of this package.
func lookupSecrets(id KeyID, token string, lookup SecretLookup) ([]Secret, error) {
	secrets, err := lookup(id, token)
	for _, kind := range [...]Kind{ErrUnknownKey, ErrKeyExpired, ErrSessionToken, ErrSessionExpired} {
		if errors.Is(err, kind) {
			return nil, verifyError(kind, string(id), "")
		}
	}
	if err != nil {
		return nil, fmt.Errorf("auth: look up access key: %w", err)
	}
	return secrets, nil
}
