package auth

import (
	"crypto/hmac"
	"crypto/sha1"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// SigV2Mode selects the requests for which Signature Version 2 is accepted in addition to Version 4.
type SigV2Mode uint8

// The values of SigV2Mode. SigV2None rejects all Version 2 signatures.
const (
	SigV2None  SigV2Mode = iota
	SigV2Links           // presigned URLs of objects, and POST forms
	SigV2All             // also the Authorization header
)

// ParseSigV2 parses "none", "links" or "all".
func ParseSigV2(s string) (SigV2Mode, error) {
	for i, name := range [...]string{SigV2None: "none", SigV2Links: "links", SigV2All: "all"} {
		if s == name {
			return SigV2Mode(i), nil
		}
	}
	return 0, fmt.Errorf("%.40q: want links, all or none", s)
}

const useV4Hint = "sign with Signature Version 4; boto3: Config(signature_version='s3v4')"

// signedParamsV2 lists the query parameters that Signature Version 2 signs, in sorted order.
//
// Source: "Signing and Authenticating REST Requests" in the S3 developer guide, and botocore's signer.
var signedParamsV2 = []string{
	"accelerate", "acl", "analytics", "cors", "delete", "inventory", "lifecycle", "location", "logging",
	"metrics", "notification", "object-lock", "partNumber", "policy", "replication", "requestPayment",
	"response-cache-control", "response-content-disposition", "response-content-encoding",
	"response-content-language", "response-content-type", "response-expires", "restore", "select",
	"select-type", "tagging", "torrent", "uploadId", "uploads", "versionId", "versioning", "versions",
	"website",
}

// listingParamsV2 lists the filtering and pagination parameters of listings, which Signature Version 2 does
// not sign.
var listingParamsV2 = []string{
	"continuation-token", "delimiter", "encoding-type", "fetch-owner", "key-marker", "list-type", "marker",
	"max-keys", "max-parts", "max-uploads", "part-number-marker", "prefix", "start-after", "upload-id-marker",
	"version-id-marker",
}

// authClaimV2 holds a request's Signature Version 2 credentials, parsed but not yet verified.
type authClaimV2 struct {
	signerClaim
	signature [sha1.Size]byte
	date      string // the date line of the string to sign
}

// isV2 reports whether a request uses Signature Version 2, in the header or in the query.
func isV2(r *Request, params []queryParam) bool {
	if authorization, _ := r.firstHeader("Authorization"); strings.HasPrefix(authorization, "AWS ") {
		return true
	}
	return hasParam(params, "AWSAccessKeyId") && hasParam(params, "Signature")
}

// verifyV2 authenticates a request signed with Signature Version 2, in the Authorization header or as a
// presigned URL, if the verifier's SigV2Mode allows that form.
func (v *Verifier) verifyV2(r *Request, params []queryParam, now time.Time, lookup SecretLookup) (Verified, error) {
	_, n := r.firstHeader("Authorization")
	isForbiddenHeader := v.V2 == SigV2Links && n > 0
	if v.V2 == SigV2None || isForbiddenHeader {
		mode := "links"
		if n > 0 {
			mode = "all"
		}
		return Verified{}, verifyError(ErrUnsupportedMechanism, "SigV2",
			useV4Hint+`; if the client cannot, the operator can set s3.signature_v2 = "`+mode+`"`)
	}

	c, err := parseV2(r, params)
	if err != nil {
		return Verified{}, err
	}
	if err := c.checkTime(now); err != nil {
		return Verified{}, err
	}
	if err := c.rejectUnsignedParams(r, params); err != nil {
		return Verified{}, err
	}

	unsigned, err := verifyAnonymous(r)
	if err != nil {
		return Verified{}, err
	}
	toSign, err := appendStringToSignV2(make([]byte, 0, 512), r, &c, params)
	if err != nil {
		return Verified{}, err
	}

	// As in Verify, everything that needs no secret was checked first, because the lookup may block.
	if c.token, err = findSessionToken(r, params); err != nil {
		return Verified{}, err
	}
	verified, err := c.verifySignature(toSign, lookup)
	if err != nil {
		return Verified{}, err
	}
	verified.Payload = unsigned.Payload
	return verified, nil
}

// parseV2 parses Signature Version 2 credentials from the Authorization header or the query.
func parseV2(r *Request, params []queryParam) (authClaimV2, error) {
	c := authClaimV2{mechanism: ByQuery}
	authorization, n := r.firstHeader("Authorization")
	if n > 0 {
		c.mechanism = ByHeader
	}

	var key, signature string
	values := map[string]string{}
	for _, p := range params {
		switch p.name {
		case "AWSAccessKeyId", "Signature", "Expires":
			if _, twice := values[p.name]; twice {
				return c, c.malformedError(p.name, "the parameter must not be repeated")
			}
			values[p.name] = unescapeComponent(p.value)
		}
	}

	usesHeaderAndQuery := n == 1 && len(values) > 0
	switch {
	case n > 1 || usesHeaderAndQuery:
		return c, verifyError(ErrTwoMechanisms, "Authorization",
			"use either one Authorization header or query parameters")
	case n == 1:
		key, signature, _ = strings.Cut(strings.TrimPrefix(authorization, "AWS "), ":")
		if err := c.readDate(r); err != nil {
			return c, err
		}
	default:
		c.date = values["Expires"]
		key, signature = values["AWSAccessKeyId"], values["Signature"]
	}
	return c, c.setKeyAndSignature(key, signature)
}

// setKeyAndSignature validates and stores the access key ID and the base64-encoded signature.
func (c *authClaimV2) setKeyAndSignature(key, signature string) error {
	if key == "" || len(key) > keyIDMax || !isPrintable(key) {
		return c.malformedError("AWSAccessKeyId", "the access key id is empty, too long or not printable")
	}
	c.key = KeyID(key)
	if !decodeBase64(c.signature[:], signature) {
		return c.malformedError("Signature", "must be 20 bytes in base64")
	}
	return nil
}

// readDate reads the signing time from the headers. x-amz-date is signed with the other x-amz-* headers, in
// which case the date line of the string to sign is empty.
func (c *authClaimV2) readDate(r *Request) error {
	for _, name := range [...]string{"X-Amz-Date", "Date"} {
		value, err := r.singleHeader(name)
		if err != nil {
			return err
		}
		if value == "" {
			continue
		}
		var ok bool
		if c.signedAt, ok = parseDate(value); !ok {
			return verifyError(ErrMalformedDate, name, "must have the form Mon, 02 Jan 2006 15:04:05 GMT")
		}
		if name == "Date" {
			c.date = value
		}
		return nil
	}
	return verifyError(ErrMissingDate, "Date", "must have the form Mon, 02 Jan 2006 15:04:05 GMT")
}

// checkTime checks the signing time, or the expiration of a presigned URL, against now.
func (c *authClaimV2) checkTime(now time.Time) error {
	if c.mechanism == ByHeader {
		return checkSkew(c.signedAt, now)
	}
	seconds, err := strconv.ParseInt(c.date, 10, 64)
	if err != nil || seconds < 0 {
		return c.malformedError("Expires", "must be the expiration time in seconds since 1970")
	}
	if seconds > now.Add(ExpiresMax).Unix() {
		return c.malformedError("Expires", "a presigned URL may be valid for at most 7 days (604800 seconds)")
	}
	if end := time.Unix(seconds, 0).UTC(); now.After(end) {
		return verifyError(ErrExpired, "presigned URL", "expired at "+end.Format(time.RFC3339))
	}
	return nil
}

// rejectUnsignedParams rejects parameters that Version 2 does not sign and that could change the meaning of the
// request.
//
// A presigned URL must name an object: listing parameters are unsigned, so a URL for one prefix could list
// every prefix. They are allowed with header authentication, because the holder of the key may list every
// prefix anyway.
func (c *authClaimV2) rejectUnsignedParams(r *Request, params []queryParam) error {
	_, key, _ := strings.Cut(strings.TrimPrefix(r.resourceV2(), "/"), "/")
	if key == "" && c.mechanism == ByQuery {
		return verifyError(ErrUnsignedParameter, "a URL signed by Version 2 must name an object", useV4Hint)
	}
	for _, p := range params {
		_, signed := slices.BinarySearch(signedParamsV2, p.name)
		switch p.name {
		case "AWSAccessKeyId", "Signature", "Expires", // the signature itself
			"content-type", "content-md5", // botocore copies these signed headers into the query
			"x-id": // telemetry
			signed = true
		}
		if !signed && !IsAmzHeader(p.name) && !(c.mechanism == ByHeader && slices.Contains(listingParamsV2, p.name)) {
			return verifyError(ErrUnsignedParameter, unescapeComponent(p.name), useV4Hint)
		}
	}
	return nil
}

// verifySignature checks that a secret of the access key produces the claimed signature over text.
func (c *authClaimV2) verifySignature(text []byte, lookup SecretLookup) (Verified, error) {
	secrets, err := lookupSecrets(c.key, c.token, lookup)
	if err != nil {
		return Verified{}, err
	}

	for _, secret := range secrets {
		h := hmac.New(sha1.New, []byte(secret))
		h.Write(text)
		if hmac.Equal(h.Sum(nil), c.signature[:]) {
			v := c.verified(secret, c.signature[:])
			v.V2 = true
			return v, nil
		}
	}
	e := verifyError(ErrSignature, "", "compare the string to sign with your own")
	e.Mechanism, e.StringToSign = c.mechanism, string(text)
	return Verified{}, e
}

// resourceV2 returns the path in path style, starting with the bucket, and escaped as received.
func (r *Request) resourceV2() string {
	if r.HostBucket != "" {
		return "/" + r.HostBucket + r.Path
	}
	return r.Path
}

// appendStringToSignV2 appends the Version 2 string to sign: method, Content-MD5, Content-Type, date, x-amz-*
// headers and resource.
//
// The parts are not escaped, so any value that would make the string ambiguous is rejected.
func appendStringToSignV2(dst []byte, r *Request, c *authClaimV2, params []queryParam) ([]byte, error) {
	dst = append(dst, r.Method...)
	for _, name := range [...]string{"Content-Md5", "Content-Type"} {
		value, err := r.singleHeader(name)
		if err != nil {
			return dst, err
		}
		dst = append(append(dst, '\n'), strings.TrimSpace(value)...)
	}
	dst = append(append(append(dst, '\n'), c.date...), '\n')
	headers, err := amzHeadersV2(r, params)
	if err != nil {
		return dst, err
	}
	for _, h := range headers {
		dst = append(append(append(append(dst, h.name...), ':'), h.value...), '\n')
	}
	return appendSubresourcesV2(append(dst, r.resourceV2()...), params)
}

// amzHeadersV2 returns the x-amz-* headers, lower-case and sorted. Presigned URLs carry them as query
// parameters, which the client may repeat as headers.
func amzHeadersV2(r *Request, params []queryParam) ([]queryParam, error) {
	var out []queryParam
	for name, values := range r.Header { //det:ok sorted below
		if IsAmzHeader(name) {
			trimmed := make([]string, len(values))
			for i, v := range values {
				trimmed[i] = strings.TrimSpace(v)
			}
			out = append(out, queryParam{strings.ToLower(name), strings.Join(trimmed, ",")})
		}
	}

	for _, p := range params {
		if !IsAmzHeader(p.name) {
			continue
		}
		h := queryParam{strings.ToLower(unescapeComponent(p.name)), strings.TrimSpace(unescapeComponent(p.value))}
		if !isLowerToken(h.name) || strings.ContainsAny(h.name, ":") || strings.ContainsAny(h.value, "\r\n") {
			return nil, verifyError(ErrMalformedURI, "query", "an x-amz-* query parameter is malformed")
		}
		if !slices.Contains(out, h) {
			out = append(out, h)
		}
	}

	slices.SortFunc(out, compareParams)
	for i, h := range out {
		if i > 0 && out[i-1].name == h.name {
			return nil, verifyError(ErrMalformedURI, h.name, "the header and the query parameter differ; send "+
				"only one")
		}
	}
	return out, nil
}

// appendSubresourcesV2 appends the signed query parameters, decoded, to the string to sign.
func appendSubresourcesV2(dst []byte, params []queryParam) ([]byte, error) {
	sorted := slices.SortedFunc(slices.Values(params), compareParams)
	separator := byte('?')
	for _, p := range sorted {
		if _, signed := slices.BinarySearch(signedParamsV2, p.name); !signed {
			continue
		}
		value := unescapeComponent(p.value)
		for i, piece := range strings.Split(value, "&") {
			name, _, _ := strings.Cut(piece, "=")
			if _, signed := slices.BinarySearch(signedParamsV2, name); i > 0 && signed {
				return dst, verifyError(ErrMalformedURI, p.name, "Version 2 cannot sign this value: "+useV4Hint)
			}
		}
		dst = append(append(dst, separator), p.name...)
		separator = '&'
		if value != "" {
			dst = append(append(dst, '='), value...)
		}
	}
	return dst, nil
}

// verifyFormV2 verifies the Signature Version 2 signature of a POST form and returns the signed policy, in
// base64.
func (v *Verifier) verifyFormV2(f Form, lookup SecretLookup) (Verified, string, error) {
	if v.V2 == SigV2None {
		return Verified{}, "", verifyError(ErrUnsupportedMechanism, "SigV2", useV4Hint)
	}
	key, _ := f.Get("AWSAccessKeyId")
	signature, _ := f.Get("signature")
	document, n := f.Get("policy")
	if n == 0 || len(document) > PolicyMax {
		return Verified{}, "", verifyError(ErrMalformedPolicy, "policy",
			"the field is required and must be at most 20 KiB")
	}

	c := authClaimV2{mechanism: ByForm}
	c.token, _ = f.Get(sessionTokenName)
	if err := c.setKeyAndSignature(key, signature); err != nil {
		return Verified{}, "", err
	}

	form, err := c.verifySignature([]byte(document), lookup)
	return form, document, err
}
