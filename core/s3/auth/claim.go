package auth

import (
	"encoding/hex"
	"slices"
	"strings"
	"time"
)

const (
	algorithmV4     = "AWS4-HMAC-SHA256"
	algorithmV4A    = "AWS4-ECDSA-P256-SHA256"
	scopeTerminator = "aws4_request"
	amzLayout       = "20060102T150405Z"
	dayLayout       = "20060102"
)

// Mechanism is the way in which a request carries its credentials.
type Mechanism uint8

// The authentication mechanisms. The zero value, Anonymous, means no credentials.
const (
	Anonymous Mechanism = iota
	ByHeader            // the Authorization header
	ByQuery             // a presigned URL
	ByForm              // the fields of a POST form with a signed policy
)

// String returns the mechanism's name for logs.
func (m Mechanism) String() string {
	return [...]string{"anonymous", "header", "query", "form"}[m&3]
}

// KeyID is the public identifier of an access key.
type KeyID string

// Secret is a secret access key. It prints as "[secret]".
type Secret string

// String hides the secret.
func (Secret) String() string { return "[secret]" }

// GoString hides the secret.
func (Secret) GoString() string { return "[secret]" }

// credentialScope is the SigV4 date, region and service for which a signing key is derived from a secret.
type credentialScope struct {
	day     string // yyyymmdd
	region  string
	service string
}

// String returns the scope as DAY/REGION/SERVICE/aws4_request.
func (s credentialScope) String() string {
	return s.day + "/" + s.region + "/" + s.service + "/" + scopeTerminator
}

// signerClaim is the part of a request's credentials that both signature versions have.
type signerClaim struct {
	mechanism Mechanism
	key       KeyID
	token     string    // session token, or empty
	signedAt  time.Time // in Version 2, ByHeader only
}

// authClaim holds a request's SigV4 credentials, parsed but not yet verified.
type authClaim struct {
	signerClaim
	scope         credentialScope
	signedHeaders []string // lower-case, sorted, unique
	signature     [32]byte
	amzDate       string        // signedAt in ISO 8601 basic format
	expires       time.Duration // ByQuery only
	payloadHash   string        // last line of the canonical request
	params        []queryParam  // the parsed query string
}

// verified returns the result for a claim whose signature was produced by secret.
func (c *signerClaim) verified(secret Secret, signature []byte) Verified {
	v := Verified{Mechanism: c.mechanism, Key: c.key, Secret: secret, At: c.signedAt}
	if c.mechanism != ByHeader {
		v.PresignedSignature = string(signature)
	}
	return v
}

// malformedError returns the error for credentials that cannot be parsed.
func (c *signerClaim) malformedError(subject, hint string) *Error {
	e := verifyError(ErrMalformedAuthorization, subject, hint)
	e.Mechanism = c.mechanism
	return e
}

// setCredential parses KEY/DAY/REGION/SERVICE/aws4_request. The key may contain slashes.
func (c *authClaim) setCredential(s string) error {
	parts := [4]string{} // from the right: terminator, service, region, day
	rest := s
	for i := range parts {
		j := strings.LastIndexByte(rest, '/')
		if j < 0 {
			return c.malformedError("Credential", "must have the form KEY/YYYYMMDD/REGION/SERVICE/aws4_request")
		}
		parts[i], rest = rest[j+1:], rest[:j]
	}

	if parts[0] != scopeTerminator {
		return c.malformedError("Credential", "must end with aws4_request")
	}
	if rest == "" || len(rest) > keyIDMax || !isPrintable(rest) {
		return c.malformedError("Credential", "the access key id is empty, too long or not printable")
	}
	if len(parts[3]) != len(dayLayout) {
		return c.malformedError("Credential", "the date must have the form YYYYMMDD")
	}

	c.key = KeyID(rest)
	c.scope = credentialScope{day: parts[3], region: parts[2], service: parts[1]}
	return nil
}

// isPrintable reports whether s consists of visible ASCII characters.
func isPrintable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// setSignedHeaders parses SignedHeaders. An unsorted list is sorted, because all signers sort it before
// signing.
func (c *authClaim) setSignedHeaders(s string) error {
	if strings.Count(s, ";") >= signedHeadersMax {
		return verifyError(ErrTooLarge, "SignedHeaders", "sign at most 256 headers")
	}
	c.signedHeaders = strings.Split(s, ";")
	for _, name := range c.signedHeaders {
		if !isLowerToken(name) {
			return c.malformedError("SignedHeaders", "must be lower-case header names separated by semicolons")
		}
	}

	slices.Sort(c.signedHeaders)
	if len(slices.Compact(c.signedHeaders)) < len(c.signedHeaders) {
		return c.malformedError("SignedHeaders", "must not list a header twice")
	}
	return nil
}

// isLowerToken reports whether s is a non-empty, lower-case header name.
func isLowerToken(s string) bool { return s != "" && isPrintable(s) && s == strings.ToLower(s) }

// setSignature parses a signature of 64 hexadecimal digits.
func (c *authClaim) setSignature(s string) error {
	if !decodeHexSHA256(&c.signature, s) {
		return c.malformedError("Signature", "must be 64 hexadecimal digits")
	}
	return nil
}

// setAmzDate parses an x-amz-date value as the signing time.
func (c *authClaim) setAmzDate(s string) error {
	at, ok := parseAmzDate(s)
	if !ok {
		e := verifyError(ErrMalformedDate, "X-Amz-Date", "must have the form YYYYMMDDTHHMMSSZ")
		e.Mechanism = c.mechanism
		return e
	}
	c.signedAt, c.amzDate = at, s
	return nil
}

// decodeHexSHA256 parses the 64 hexadecimal digits of a SHA-256 value.
func decodeHexSHA256(dst *[32]byte, s string) bool {
	if len(s) != 2*len(dst) {
		return false
	}
	_, err := hex.Decode(dst[:], []byte(s))
	return err == nil
}

// parseAmzDate parses the ISO 8601 basic format that AWS uses, such as "20130524T000000Z".
func parseAmzDate(s string) (time.Time, bool) {
	if len(s) != len(amzLayout) || s[8] != 'T' || s[15] != 'Z' {
		return time.Time{}, false
	}
	at, err := time.Parse(amzLayout, s)
	return at, err == nil
}

// parseAuthorization parses the Authorization header.
func parseAuthorization(value string) (authClaim, error) {
	c := authClaim{mechanism: ByHeader}
	if len(value) > authorizationMax {
		return c, verifyError(ErrTooLarge, "Authorization", "at most 8 KiB")
	}

	scheme, rest, _ := strings.Cut(value, " ")
	if err := checkScheme(scheme); err != nil {
		return c, err
	}

	var seen [3]bool
	for rest != "" {
		var field string
		field, rest, _ = strings.Cut(rest, ",")
		name, v, _ := strings.Cut(strings.TrimSpace(field), "=")
		i := slices.Index([]string{"Credential", "SignedHeaders", "Signature"}, name)
		if i < 0 || seen[i] {
			return c, c.malformedError("Authorization", "must contain Credential, SignedHeaders and Signature "+
				"once each")
		}
		seen[i] = true
		var err error
		switch name {
		case "Credential":
			err = c.setCredential(v)
		case "SignedHeaders":
			err = c.setSignedHeaders(v)
		case "Signature":
			err = c.setSignature(v)
		}
		if err != nil {
			return c, err
		}
	}

	if seen != [3]bool{true, true, true} {
		return c, c.malformedError("Authorization", "must contain Credential, SignedHeaders and Signature")
	}
	return c, nil
}

// checkScheme rejects every authorization scheme except Signature Version 4.
func checkScheme(scheme string) error {
	switch {
	case scheme == algorithmV4:
		return nil
	case scheme == algorithmV4A:
		return verifyError(ErrUnsupportedMechanism, "SigV4A", "sign with AWS4-HMAC-SHA256 for one region")
	}
	return verifyError(ErrUnsupportedMechanism, "authorization scheme", "use AWS4-HMAC-SHA256")
}
