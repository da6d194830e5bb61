package auth

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"
)

// Lookup returns the secrets of an access key: one, or while it is replaced the new one and the former one.
// It returns ErrUnknownKey or ErrKeyEnded, maybe wrapped, if the key is not valid, and any other error if it
// could not find out. It may wait; Verify holds no lock while it runs.
type Lookup func(KeyID) ([]Secret, error)

// Locker guards the Verifier's cache. It is held for tens of nanoseconds and never across a Lookup.
type Locker interface {
	Lock()
	Unlock()
}

// Verifier checks requests to one region and service.
//
// Region and Service must be set. A nil Lock means no cache of derived keys: each request costs four more
// HMACs. The fields must not change after first use; a Verifier must not be copied then.
type Verifier struct {
	Region  string
	Service string // "s3", "k2v"
	// PathTwice escapes the path a second time before it is signed, as every AWS service but S3 does.
	PathTwice bool
	// V2 says which requests may be signed by Signature Version 2.
	V2 SigV2
	// Lock guards the cache; nil means none.
	Lock Locker

	cache keyCache
}

// Verified is the signer of a request, and how the signature covers its body.
type Verified struct {
	Mechanism Mechanism
	Key       KeyID  // empty when Anonymous
	Secret    Secret // the one of the key's that signed
	Payload   Payload
	// At is the time of signing; zero when Anonymous, and for URLs signed by Version 2, which do not have it.
	At time.Time
	// SignedHeaders are the lower-case names that a signature by Version 4 covers, sorted; else nil.
	SignedHeaders []string
	// Link is the signature of a presigned URL or form, which its owner may have given away; else empty.
	Link string
}

// Verify checks the signature of a request, given the time.
//
// A request without credentials is no error: the result says Anonymous. All checks that need no secret come
// before the look-up, so that refusing garbage needs bounded memory and no wait. Errors: *Error with the
// kinds of credentials, dates, headers and signature; errors of lookup, wrapped. Cost: under 10 µs and about
// 10 allocations with a cached key; linear in the size of the head. Source: "Authenticating Requests (AWS
// Signature Version 4)" in the S3 API reference.
func (v *Verifier) Verify(r *Request, now time.Time, lookup Lookup) (Verified, error) {
	params, err := parseQuery(r.Query)
	if err != nil {
		return Verified{}, err
	}
	if isV2(r, params) {
		return v.verifyV2(r, params, now, lookup)
	}
	c, err := parse(r, params)
	if err != nil {
		return Verified{}, err
	}
	if c.mechanism == Anonymous {
		return anonymous(r)
	}
	payload, err := v.check(r, &c, now)
	if err != nil {
		return Verified{}, err
	}
	canonical, err := appendCanonical(make([]byte, 0, 1024), r, &c, v.PathTwice)
	if err != nil {
		return Verified{}, err
	}
	toSign := appendStringToSign(make([]byte, 0, 256), c.stamp, c.scope, canonical)
	secret, key, err := v.signer(&c, toSign, lookup)
	if err != nil {
		return Verified{}, err
	}
	if secret == "" {
		e := refuse(ErrSignature, "", "compare the canonical request and the string to sign with your own")
		e.Mechanism, e.CanonicalRequest, e.StringToSign = c.mechanism, string(canonical), string(toSign)
		return Verified{}, e
	}
	if payload.Mode.signed() {
		payload.chain = newChain(&key, c.stamp, c.scope, c.signature)
	}
	verified := Verified{
		Mechanism: c.mechanism, Key: c.key, Secret: secret, Payload: payload, At: c.at,
		SignedHeaders: c.signed,
	}
	if c.mechanism == ByQuery {
		verified.Link = string(c.signature[:])
	}
	return verified, nil
}

// signer returns the secret that made the claim's signature over a text, and the signing key derived from it.
// The secret is empty if none did.
func (v *Verifier) signer(c *claim, text []byte, lookup Lookup) (Secret, signingKey, error) {
	secrets, err := secretsOf(c.key, lookup)
	if err != nil {
		return "", signingKey{}, err
	}
	for _, secret := range secrets {
		key := v.key(c.key, secret, c.scope)
		if made := key.sign(text); equal(&made, &c.signature) {
			return secret, key, nil
		}
	}
	return "", signingKey{}, nil
}

// Credential is what the client has shown: a presigned URL or form, or else the access key.
func (v *Verified) Credential() string { return cmp.Or(v.Link, string(v.Key)) }

// Claimed returns the key that a request names, whether its signature is right or not; empty: none.
func Claimed(r *Request) KeyID {
	params, err := parseQuery(r.Query)
	if err != nil {
		return ""
	}
	if isV2(r, params) {
		c, _ := parseV2(r, params)
		return c.key
	}
	c, _ := parse(r, params)
	return c.key
}

// parse finds the credentials of a request, in the header or in the query.
func parse(r *Request, params []param) (c claim, err error) {
	inQuery := queryMechanism(params)
	authorization, n := r.header("Authorization")
	switch {
	case n > 1 || n == 1 && inQuery == ByQuery:
		return claim{}, refuse(ErrTwoMechanisms, "Authorization", "sign by one header or by the query")
	case n == 1:
		c, err = parseAuthorization(authorization)
	case inQuery == ByQuery:
		c, err = parsePresigned(params)
	}
	c.params = params
	return c, err
}

// anonymous describes a request without credentials, or with none that could sign chunks.
func anonymous(r *Request) (Verified, error) {
	value, err := r.only("X-Amz-Content-Sha256")
	if err != nil || value == "" {
		return Verified{}, err
	}
	p, err := parsePayload(value)
	if err != nil {
		return Verified{}, err
	}
	if p.Mode.signed() {
		return Verified{}, refuse(ErrMalformedContentSHA256, "X-Amz-Content-Sha256",
			"signed chunks need a request signed by Version 4")
	}
	return Verified{Payload: p}, nil
}

// check makes all checks that need no secret: scope, dates, signed headers, payload mode.
func (v *Verifier) check(r *Request, c *claim, now time.Time) (Payload, error) {
	for _, name := range [...]string{"X-Amz-Security-Token", "X-Amz-S3session-Token"} {
		if _, n := r.header(name); n > 0 {
			return Payload{}, refuse(ErrSessionToken, name, "use a permanent access key")
		}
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
	if err := c.checkSigned(r); err != nil {
		return Payload{}, err
	}
	return c.readPayload(r)
}

// checkScope compares the credential's region and service with the verifier's.
func (v *Verifier) checkScope(c *claim) error {
	if c.scope.region != v.Region {
		e := c.malformed("Credential", "the region is wrong; expecting '"+v.Region+"'")
		e.Region = v.Region
		return e
	}
	if c.scope.service != v.Service {
		return c.malformed("Credential", "the service is wrong; expecting '"+v.Service+"'")
	}
	return nil
}

// readDate reads the time of signing from the headers: x-amz-date, or Date when there is none.
func (c *claim) readDate(r *Request) error {
	value, err := r.only("X-Amz-Date")
	if err != nil {
		return err
	}
	if value != "" {
		return c.setStamp(value)
	}
	if value, err = r.only("Date"); err != nil {
		return err
	}
	if value == "" {
		return refuse(ErrMissingDate, "X-Amz-Date", "send YYYYMMDDTHHMMSSZ")
	}
	at, ok := parseDate(value)
	if !ok {
		return refuse(ErrMalformedDate, "Date", "send X-Amz-Date as YYYYMMDDTHHMMSSZ")
	}
	c.at, c.stamp = at, at.Format(amzLayout)
	return nil
}

// parseDate parses a time in any form that clients send.
func parseDate(value string) (time.Time, bool) {
	for _, layout := range [...]string{"Mon, 02 Jan 2006 15:04:05 GMT", time.RFC1123Z, amzLayout} {
		if at, err := time.Parse(layout, value); err == nil {
			return at.UTC(), true
		}
	}
	return time.Time{}, false
}

// checkTime compares the claim's times with each other and with now.
func (c *claim) checkTime(now time.Time) error {
	if c.scope.day != c.stamp[:len(dayLayout)] {
		return c.malformed("Credential", "its date differs from that of the request")
	}
	ahead := c.at.Sub(now)
	switch {
	case c.mechanism == ByQuery && ahead > SkewMax:
		return refuse(ErrNotYetValid, "X-Amz-Date="+c.stamp, "")
	case c.mechanism == ByQuery && -ahead > c.expires:
		return refuse(ErrExpired, "presigned URL", "it ended at "+c.at.Add(c.expires).Format(time.RFC3339))
	case c.mechanism == ByHeader:
		return checkSkew(c.at, now)
	}
	return nil
}

// checkSkew refuses a time of signing that differs too much from the server's.
func checkSkew(at, now time.Time) error {
	if at.Sub(now).Abs() <= SkewMax {
		return nil
	}
	return refuse(ErrSkew, "X-Amz-Date="+at.Format(amzLayout),
		"the server's time is "+now.UTC().Format(time.RFC3339)+"; at most 15 minutes may lie between")
}

// checkSigned refuses a request whose Host or x-amz-* headers are not all signed.
func (c *claim) checkSigned(r *Request) error {
	unsigned := ""
	if !c.covers("Host") {
		unsigned = "host"
	}
	for name := range r.Header { //det:ok the least name wins in any order
		if isAmz(name) && !c.covers(name) {
			if lower := strings.ToLower(name); unsigned == "" || lower < unsigned {
				unsigned = lower
			}
		}
	}
	if unsigned != "" {
		return refuse(ErrUnsignedHeader, unsigned, "sign host and every x-amz-* header that is sent")
	}
	return nil
}

// covers reports whether SignedHeaders has a header, in any case.
func (c *claim) covers(name string) bool {
	_, ok := slices.BinarySearchFunc(c.signed, name, compareLower)
	return ok
}

// compareLower compares a lower-case name with another of any case, as if both were lower-case.
func compareLower(lower, name string) int {
	for i := range min(len(lower), len(name)) {
		b := name[i]
		if 'A' <= b && b <= 'Z' {
			b += 'a' - 'A'
		}
		if lower[i] != b {
			return int(lower[i]) - int(b)
		}
	}
	return len(lower) - len(name)
}

// readPayload reads the payload mode from the header, or from the query of a presigned URL.
func (c *claim) readPayload(r *Request) (Payload, error) {
	value, err := r.only("X-Amz-Content-Sha256")
	if err != nil {
		return Payload{}, err
	}
	if c.mechanism == ByHeader {
		if value == "" {
			return Payload{}, refuse(ErrMissingContentSHA256, "X-Amz-Content-Sha256",
				"send the body's hash or UNSIGNED-PAYLOAD")
		}
		c.payload = value
		return parsePayload(value)
	}
	if c.payload == "" {
		c.payload = value
	}
	if c.payload == "" {
		c.payload = modeNames[Unsigned]
	}
	p, err := parsePayload(c.payload)
	if err == nil && p.Mode.signed() {
		err = refuse(ErrMalformedContentSHA256, "X-Amz-Content-Sha256", "a presigned URL cannot sign chunks")
	}
	return p, err
}

// key returns the signing key derived from a secret of an access key, from the cache if it is there.
func (v *Verifier) key(id KeyID, secret Secret, s scope) signingKey {
	if v.Lock == nil {
		return deriveKey(secret, s)
	}
	v.Lock.Lock()
	k, ok := v.cache.get(id, secret, s.day)
	v.Lock.Unlock()
	if ok {
		return k
	}
	k = deriveKey(secret, s)
	v.Lock.Lock()
	v.cache.put(id, secret, s.day, k)
	v.Lock.Unlock()
	return k
}

// secretsOf looks up the secrets of an access key.
func secretsOf(id KeyID, lookup Lookup) ([]Secret, error) {
	secrets, err := lookup(id)
	for _, kind := range [...]Kind{ErrUnknownKey, ErrKeyEnded} {
		if errors.Is(err, kind) {
			return nil, refuse(kind, string(id), "")
		}
	}
	if err != nil {
		return nil, &lookupError{err}
	}
	return secrets, nil
}

// lookupError is a failed Lookup.
type lookupError struct{ cause error }

// Error names the operation that failed.
func (e *lookupError) Error() string { return "auth: look up access key: " + e.cause.Error() }

// Unwrap returns what the Lookup returned.
func (e *lookupError) Unwrap() error { return e.cause }
