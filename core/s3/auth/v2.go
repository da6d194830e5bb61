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

// SigV2 says which requests may be signed by Signature Version 2, besides Version 4.
type SigV2 uint8

// The values of SigV2.
const (
	SigV2None  SigV2 = iota
	SigV2Links       // presigned URLs of objects, and POST forms
	SigV2All         // and the Authorization header
)

// ParseSigV2 parses "none", "links" or "all".
func ParseSigV2(s string) (SigV2, error) {
	for i, name := range [...]string{SigV2None: "none", SigV2Links: "links", SigV2All: "all"} {
		if s == name {
			return SigV2(i), nil
		}
	}
	return 0, fmt.Errorf("%.40q: want links, all or none", s)
}

const remedyV2 = "sign with Signature Version 4; boto3: Config(signature_version='s3v4')"

// resourcesV2 are the parameters that Version 2 signs, sorted.
// Source: "Signing and Authenticating REST Requests" in the S3 developer guide, and the signer of botocore.
var resourcesV2 = []string{
	"accelerate", "acl", "analytics", "cors", "delete", "inventory", "lifecycle", "location", "logging",
	"metrics", "notification", "object-lock", "partNumber", "policy", "replication", "requestPayment",
	"response-cache-control", "response-content-disposition", "response-content-encoding",
	"response-content-language", "response-content-type", "response-expires", "restore", "select",
	"select-type", "tagging", "torrent", "uploadId", "uploads", "versionId", "versioning", "versions",
	"website",
}

// shapesV2 are parameters that only shape a listing, and that Version 2 does not sign.
var shapesV2 = []string{
	"continuation-token", "delimiter", "encoding-type", "fetch-owner", "key-marker", "list-type", "marker",
	"max-keys", "max-parts", "max-uploads", "part-number-marker", "prefix", "start-after", "upload-id-marker",
	"version-id-marker",
}

// claimV2 is a request's parsed and unverified credentials by Version 2.
type claimV2 struct {
	mechanism Mechanism
	key       KeyID
	signature [sha1.Size]byte
	date      string    // the line of the string to sign
	at        time.Time // ByHeader only
}

// isV2 reports whether a request is signed by Version 2, in any form.
func isV2(r *Request, params []param) bool {
	if authorization, _ := r.header("Authorization"); strings.HasPrefix(authorization, "AWS ") {
		return true
	}
	has := func(name string) bool {
		return slices.ContainsFunc(params, func(p param) bool { return p.name == name })
	}
	return has("AWSAccessKeyId") && has("Signature")
}

// verifyV2 is Verify for a request signed by Version 2.
func (v *Verifier) verifyV2(r *Request, params []param, now time.Time, lookup Lookup) (Verified, error) {
	if _, n := r.header("Authorization"); v.V2 == SigV2None || v.V2 == SigV2Links && n > 0 {
		return Verified{}, refuse(ErrUnsupportedMechanism, "SigV2", remedyV2)
	}
	c, err := parseV2(r, params)
	if err != nil {
		return Verified{}, err
	}
	if err := c.checkTime(now); err != nil {
		return Verified{}, err
	}
	if err := c.checkUnsigned(r, params); err != nil {
		return Verified{}, err
	}
	verified, err := anonymous(r)
	if err != nil {
		return Verified{}, err
	}
	toSign, err := appendStringV2(make([]byte, 0, 512), r, &c, params)
	if err != nil {
		return Verified{}, err
	}
	if verified.Secret, err = c.signer(toSign, lookup); err != nil {
		return Verified{}, err
	}
	verified.Mechanism, verified.Key, verified.At = c.mechanism, c.key, c.at
	if c.mechanism == ByQuery {
		verified.Link = string(c.signature[:])
	}
	return verified, nil
}

// parseV2 parses the credentials, which stand in the Authorization header or in the query.
func parseV2(r *Request, params []param) (claimV2, error) {
	c := claimV2{mechanism: ByQuery}
	authorization, n := r.header("Authorization")
	if n > 0 {
		c.mechanism = ByHeader
	}
	var key, signature string
	values := map[string]string{}
	for _, p := range params {
		switch p.name {
		case "AWSAccessKeyId", "Signature", "Expires":
			if _, twice := values[p.name]; twice {
				return c, c.malformed(p.name, "give the parameter once")
			}
			values[p.name] = unescape(p.value)
		}
	}
	switch {
	case n > 1 || n == 1 && len(values) > 0:
		return c, refuse(ErrTwoMechanisms, "Authorization", "sign by one header or by the query")
	case n == 1:
		key, signature, _ = strings.Cut(strings.TrimPrefix(authorization, "AWS "), ":")
		if err := c.readDate(r); err != nil {
			return c, err
		}
	default:
		c.date = values["Expires"]
		key, signature = values["AWSAccessKeyId"], values["Signature"]
	}
	return c, c.setKey(key, signature)
}

// malformed refuses credentials that do not parse.
func (c *claimV2) malformed(subject, hint string) *Error {
	e := refuse(ErrMalformedAuthorization, subject, hint)
	e.Mechanism = c.mechanism
	return e
}

// setKey sets the access key, and the signature from base64.
func (c *claimV2) setKey(key, signature string) error {
	if key == "" || len(key) > keyIDMax || !printable(key) {
		return c.malformed("AWSAccessKeyId", "the access key id is empty, too long or not printable")
	}
	if c.key = KeyID(key); !decodeBase64(c.signature[:], signature) {
		return c.malformed("Signature", "give the base64 of 20 bytes")
	}
	return nil
}

// readDate reads the time of signing from the headers. A time in x-amz-date is signed with the other headers,
// and then the line of the date is empty.
func (c *claimV2) readDate(r *Request) error {
	for _, name := range [...]string{"X-Amz-Date", "Date"} {
		value, err := r.only(name)
		if err != nil {
			return err
		}
		if value == "" {
			continue
		}
		var ok bool
		if c.at, ok = parseDate(value); !ok {
			return refuse(ErrMalformedDate, name, "send it as Mon, 02 Jan 2006 15:04:05 GMT")
		}
		if name == "Date" {
			c.date = value
		}
		return nil
	}
	return refuse(ErrMissingDate, "Date", "send it as Mon, 02 Jan 2006 15:04:05 GMT")
}

// checkTime compares the time of signing, or the end of a presigned URL, with now.
func (c *claimV2) checkTime(now time.Time) error {
	if c.mechanism == ByHeader {
		return checkSkew(c.at, now)
	}
	seconds, err := strconv.ParseInt(c.date, 10, 64)
	if err != nil || seconds < 0 {
		return c.malformed("Expires", "give the seconds from 1970 to the end")
	}
	if seconds > now.Add(ExpiresMax).Unix() {
		return c.malformed("Expires", "a presigned URL may be valid for at most 7 days (604800 seconds)")
	}
	if end := time.Unix(seconds, 0).UTC(); now.After(end) {
		return refuse(ErrExpired, "presigned URL", "it ended at "+end.Format(time.RFC3339))
	}
	return nil
}

// checkUnsigned refuses parameters that Version 2 does not sign and that could change the meaning of the
// request.
//
// A presigned URL must name an object. The parameters of a listing are not signed, so a URL for one prefix
// could list all. A signed header comes from the holder of the key, who may list all anyway.
func (c *claimV2) checkUnsigned(r *Request, params []param) error {
	_, key, _ := strings.Cut(strings.TrimPrefix(r.resourceV2(), "/"), "/")
	if key == "" && c.mechanism == ByQuery {
		return refuse(ErrUnsignedParameter, "a URL signed by Version 2 must name an object", remedyV2)
	}
	for _, p := range params {
		_, signed := slices.BinarySearch(resourcesV2, p.name)
		switch p.name {
		case "AWSAccessKeyId", "Signature", "Expires", // the signature itself
			"content-type", "content-md5", // botocore repeats headers, which are signed as such
			"x-id": // telemetry
			signed = true
		}
		if !signed && !isAmz(p.name) && !(c.mechanism == ByHeader && slices.Contains(shapesV2, p.name)) {
			return refuse(ErrUnsignedParameter, unescape(p.name), remedyV2)
		}
	}
	return nil
}

// signer returns the secret that made the claim's signature over a text.
func (c *claimV2) signer(text []byte, lookup Lookup) (Secret, error) {
	secrets, err := secretsOf(c.key, lookup)
	if err != nil {
		return "", err
	}
	for _, secret := range secrets {
		h := hmac.New(sha1.New, []byte(secret))
		h.Write(text)
		if hmac.Equal(h.Sum(nil), c.signature[:]) {
			return secret, nil
		}
	}
	e := refuse(ErrSignature, "", "compare the string to sign with your own")
	e.Mechanism, e.StringToSign = c.mechanism, string(text)
	return "", e
}

// resourceV2 returns the path with the bucket first, escaped as it came.
func (r *Request) resourceV2() string {
	if r.HostBucket != "" {
		return "/" + r.HostBucket + r.Path
	}
	return r.Path
}

// appendStringV2 appends the string to sign: method, Content-MD5, Content-Type, date, x-amz-* headers and
// resource.
//
// The parts are not escaped. A value that could be read as another request is refused.
func appendStringV2(dst []byte, r *Request, c *claimV2, params []param) ([]byte, error) {
	dst = append(dst, r.Method...)
	for _, name := range [...]string{"Content-Md5", "Content-Type"} {
		value, err := r.only(name)
		if err != nil {
			return dst, err
		}
		dst = append(append(dst, '\n'), strings.TrimSpace(value)...)
	}
	dst = append(append(append(dst, '\n'), c.date...), '\n')
	headers, err := headersV2(r, params)
	if err != nil {
		return dst, err
	}
	for _, h := range headers {
		dst = append(append(append(append(dst, h.name...), ':'), h.value...), '\n')
	}
	return appendResourcesV2(append(dst, r.resourceV2()...), params)
}

// headersV2 returns the x-amz-* headers, lower-case and sorted. Presigned URLs carry them as parameters,
// which the client may repeat as headers.
func headersV2(r *Request, params []param) ([]param, error) {
	var out []param
	for name, values := range r.Header { //det:ok sorted below
		if isAmz(name) {
			trimmed := make([]string, len(values))
			for i, v := range values {
				trimmed[i] = strings.TrimSpace(v)
			}
			out = append(out, param{strings.ToLower(name), strings.Join(trimmed, ",")})
		}
	}
	for _, p := range params {
		if !isAmz(p.name) {
			continue
		}
		h := param{strings.ToLower(unescape(p.name)), strings.TrimSpace(unescape(p.value))}
		if !lowerToken(h.name) || strings.ContainsAny(h.name, ":") || strings.ContainsAny(h.value, "\r\n") {
			return nil, refuse(ErrMalformedURI, "query", "a header among the parameters is malformed")
		}
		if !slices.Contains(out, h) {
			out = append(out, h)
		}
	}
	slices.SortFunc(out, compareParams)
	for i, h := range out {
		switch {
		case h.name == "x-amz-security-token":
			return nil, refuse(ErrSessionToken, h.name, "use a permanent access key")
		case i > 0 && out[i-1].name == h.name:
			return nil, refuse(ErrMalformedURI, h.name, "header and parameter differ: send one of them")
		}
	}
	return out, nil
}

// appendResourcesV2 appends the signed parameters, decoded.
func appendResourcesV2(dst []byte, params []param) ([]byte, error) {
	sorted := slices.SortedFunc(slices.Values(params), compareParams)
	separator := byte('?')
	for _, p := range sorted {
		if _, signed := slices.BinarySearch(resourcesV2, p.name); !signed {
			continue
		}
		value := unescape(p.value)
		for i, piece := range strings.Split(value, "&") {
			name, _, _ := strings.Cut(piece, "=")
			if _, signed := slices.BinarySearch(resourcesV2, name); i > 0 && signed {
				return dst, refuse(ErrMalformedURI, p.name, "Version 2 cannot sign this value: "+remedyV2)
			}
		}
		dst = append(append(dst, separator), p.name...)
		if separator = '&'; value != "" {
			dst = append(append(dst, '='), value...)
		}
	}
	return dst, nil
}

// verifyFormV2 is verifyForm for a form signed by Version 2.
func (v *Verifier) verifyFormV2(f Form, lookup Lookup) (Verified, string, error) {
	if v.V2 == SigV2None {
		return Verified{}, "", refuse(ErrUnsupportedMechanism, "SigV2", remedyV2)
	}
	key, _ := f.get("AWSAccessKeyId")
	signature, _ := f.get("signature")
	document, n := f.get("policy")
	if n == 0 || len(document) > PolicyMax {
		return Verified{}, "", refuse(ErrMalformedPolicy, "policy", "send the field, of at most 20 KiB")
	}
	c := claimV2{mechanism: ByForm}
	if err := c.setKey(key, signature); err != nil {
		return Verified{}, "", err
	}
	secret, err := c.signer([]byte(document), lookup)
	form := Verified{Mechanism: ByForm, Key: c.key, Secret: secret, Link: string(c.signature[:])}
	return form, document, err
}
