package e2e

import (
	"cmp"
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"granary/bench/cluster"
)

// Values of x-amz-content-sha256 for a body that is not hashed as a whole.
const (
	unsignedPayload = "UNSIGNED-PAYLOAD"
	signedChunks    = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
)

// rawRequest is an HTTP request in which any part may be invalid. It is signed and serialized by hand, without a
// client library.
type rawRequest struct {
	method, path string // the path as it is sent, escaped
	query        url.Values
	header       map[string]string // names in lower case
	body         string
	payloadHash  string // x-amz-content-sha256; empty: the hash of the body
	at           time.Time
	key          cluster.AccessKey
	host         string
	length       int  // Content-Length; 0 means the length of body
	closeEarly   bool // the client closes the connection after sending body
	presigned    bool
}

// sign adds a SigV4 Authorization header and returns its signature.
// Source: Signature Version 4 in the S3 API reference, "Authenticating Requests: Using the Authorization
// Header".
func (r *rawRequest) sign() string {
	if r.payloadHash == "" {
		r.payloadHash = sha256Hex(r.body)
	}
	r.header["host"] = r.host
	r.header["x-amz-date"] = r.at.UTC().Format("20060102T150405Z")
	r.header["x-amz-content-sha256"] = r.payloadHash
	names := r.headerNames()
	signature := r.signature(strings.Join(names, ";"), r.payloadHash)
	r.header["authorization"] = fmt.Sprintf(
		"AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%s", r.key.ID,
		r.credentialScope(), strings.Join(names, ";"), signature)
	return signature
}

// presign adds a SigV4 signature to the query, valid for the time given.
func (r *rawRequest) presign(valid time.Duration) {
	r.header["host"], r.presigned = r.host, true
	r.query.Set("X-Amz-Algorithm", "AWS4-HMAC-SHA256")
	r.query.Set("X-Amz-Credential", r.key.ID+"/"+r.credentialScope())
	r.query.Set("X-Amz-Date", r.at.UTC().Format("20060102T150405Z"))
	r.query.Set("X-Amz-Expires", fmt.Sprint(int(valid.Seconds())))
	r.query.Set("X-Amz-SignedHeaders", "host")
	r.query.Set("X-Amz-Signature", r.signature("host", unsignedPayload))
}

func (r *rawRequest) credentialScope() string {
	return r.at.UTC().Format("20060102") + "/" + cluster.Region + "/s3/aws4_request"
}

func (r *rawRequest) headerNames() []string {
	return slices.Sorted(maps.Keys(r.header))
}

func (r *rawRequest) signature(names, payload string) string {
	canonical := []string{r.method, r.path, strings.ReplaceAll(r.query.Encode(), "+", "%20")}
	for name := range strings.SplitSeq(names, ";") {
		canonical = append(canonical, name+":"+r.header[name])
	}
	canonical = append(canonical, "", names, payload)
	text := strings.Join([]string{"AWS4-HMAC-SHA256", r.at.UTC().Format("20060102T150405Z"), r.credentialScope(),
		sha256Hex(strings.Join(canonical, "\n"))}, "\n")
	key := []byte("AWS4" + r.key.Secret)
	for part := range strings.SplitSeq(r.credentialScope(), "/") {
		key = hmacSHA256(key, part)
	}
	return hex.EncodeToString(hmacSHA256(key, text))
}

// marshalHTTP returns the request as bytes on the wire.
func (r *rawRequest) marshalHTTP() string {
	target := r.path
	if len(r.query) > 0 {
		target += "?" + strings.ReplaceAll(r.query.Encode(), "+", "%20")
	}
	length := cmp.Or(r.length, len(r.body))
	text := fmt.Sprintf("%s %s HTTP/1.1\r\ncontent-length: %d\r\nconnection: close\r\n", r.method, target, length)
	for _, name := range r.headerNames() {
		text += name + ": " + r.header[name] + "\r\n"
	}
	return text + "\r\n" + r.body
}

func hmacSHA256(key []byte, text string) []byte {
	m := hmac.New(sha256.New, key)
	m.Write([]byte(text))
	return m.Sum(nil)
}

// md5Base64 returns the base64-encoded MD5 digest of text, as used in the Content-MD5 header.
func md5Base64(text string) string {
	sum := md5.Sum([]byte(text))
	return base64.StdEncoding.EncodeToString(sum[:])
}

func sha256Hex(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}
