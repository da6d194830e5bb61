package auth

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Signer signs client requests with Signature Version 4. If Key is set, all other fields except PathTwice and Token are
// required.
type Signer struct {
	Key       KeyID
	Secret    Secret
	Region    string
	Service   string
	PathTwice bool   // as in Verifier
	Token     string // session token of temporary credentials
}

// PayloadHash returns the x-amz-content-sha256 value for a payload mode. sum is the body's SHA-256, used only
// for Hashed.
func PayloadHash(m PayloadMode, sum [32]byte) string {
	if m == Hashed {
		return hex.EncodeToString(sum[:])
	}
	return modeNames[m]
}

// Sign sets X-Amz-Date, X-Amz-Content-Sha256 and Authorization in r.Header, which must not be nil. payload
// comes from [PayloadHash]. The signature covers Host, Date, Range, all Content-* headers except
// Content-Length, and all x-amz-* headers. If Key is empty, the request stays anonymous and gets no
// Authorization header.
//
// If payload selects signed chunks, Sign returns the ChunkSigner for the body; otherwise it returns nil.
//
// Errors: ErrMalformedURI for a path or query with an invalid escape.
func (s *Signer) Sign(r *Request, now time.Time, payload string) (*ChunkSigner, error) {
	c := s.newClaim(now, payload)
	r.Header["X-Amz-Date"] = []string{c.amzDate}
	r.Header["X-Amz-Content-Sha256"] = []string{payload}
	if s.Key == "" {
		return nil, nil
	}
	if s.Token != "" {
		r.Header[sessionTokenName] = []string{s.Token}
	}

	c.signedHeaders = headersToSign(r)
	var err error
	if c.params, err = parseQuery(r.Query); err != nil {
		return nil, err
	}

	key, err := s.computeSignature(r, &c)
	if err != nil {
		return nil, err
	}

	r.Header["Authorization"] = []string{algorithmV4 + " Credential=" + s.formatCredential(&c) + ", SignedHeaders=" +
		strings.Join(c.signedHeaders, ";") + ", Signature=" + hex.EncodeToString(c.signature[:])}
	if payload == modeNames[SignedChunks] || payload == modeNames[SignedChunksTrailer] {
		return &ChunkSigner{newSignatureChain(&key, &c)}, nil
	}
	return nil, nil
}

// Presign returns the query string of a presigned URL for r that is valid for lifetime, in whole seconds. The
// signature covers the same headers as in Sign, and the client must send them with the URL. The body is
// unsigned.
//
// Errors: ErrMalformedURI; ErrMalformedAuthorization if lifetime is out of range.
func (s *Signer) Presign(r *Request, now time.Time, lifetime time.Duration) (string, error) {
	c := s.newClaim(now, modeNames[Unsigned])
	c.mechanism = ByQuery
	if lifetime < time.Second || lifetime > ExpiresMax {
		return "", c.malformedError("X-Amz-Expires", "must be between 1 and 604800 seconds")
	}

	c.signedHeaders = headersToSign(r)
	var err error
	if c.params, err = parseQuery(r.Query); err != nil {
		return "", err
	}

	add := func(i int, value string) {
		c.params = append(c.params, queryParam{presignedNames[i], EscapeQuery(value)})
	}
	if s.Token != "" {
		c.params = append(c.params, queryParam{sessionTokenName, EscapeQuery(s.Token)})
	}

	add(paramAlgorithm, algorithmV4)
	add(paramCredential, s.formatCredential(&c))
	add(paramDate, c.amzDate)
	add(paramExpires, strconv.FormatInt(int64(lifetime/time.Second), 10))
	add(paramSignedHeaders, strings.Join(c.signedHeaders, ";"))
	if _, err := s.computeSignature(r, &c); err != nil {
		return "", err
	}
	query := appendCanonicalQuery(nil, c.params)
	return string(query) + "&X-Amz-Signature=" + hex.EncodeToString(c.signature[:]), nil
}

// SignPolicy signs a base64-encoded POST policy, and returns the form fields that carry the policy and its
// signature.
func (s *Signer) SignPolicy(document string, now time.Time) Form {
	c := s.newClaim(now, "")
	key := deriveKey(s.Secret, c.scope)
	sum := key.sign([]byte(document))
	return Form{
		{"policy", document}, {"x-amz-algorithm", algorithmV4}, {"x-amz-credential", s.formatCredential(&c)},
		{"x-amz-date", c.amzDate}, {"x-amz-signature", hex.EncodeToString(sum[:])},
	}
}

// newClaim returns an unsigned claim for the signer's key and scope at the given time.
func (s *Signer) newClaim(now time.Time, payload string) authClaim {
	stamp := now.UTC().Format(amzLayout)
	return authClaim{
		mechanism:   ByHeader,
		key:         s.Key,
		amzDate:     stamp,
		payloadHash: payload,
		scope:       credentialScope{stamp[:len(dayLayout)], s.Region, s.Service},
	}
}

// formatCredential returns the access key ID followed by the credential scope.
func (s *Signer) formatCredential(c *authClaim) string {
	return string(s.Key) + "/" + c.scope.String()
}

// computeSignature stores the request's signature in c and returns the signing key.
func (s *Signer) computeSignature(r *Request, c *authClaim) (signingKey, error) {
	canonical, err := appendCanonicalRequest(nil, r, c, s.PathTwice)
	if err != nil {
		return signingKey{}, err
	}
	key := deriveKey(s.Secret, c.scope)
	c.signature = key.sign(c.stringToSign(canonical))
	return key, nil
}

// headersToSign returns the sorted, lower-case names of the headers that Sign covers.
func headersToSign(r *Request) []string {
	names := []string{"host"}
	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		lower := strings.ToLower(name)
		switch {
		case lower == "content-length" || len(r.Header[name]) == 0:
		case IsAmzHeader(lower), strings.HasPrefix(lower, "content-"), lower == "date", lower == "range":
			names = append(names, lower)
		}
	}
	slices.Sort(names)
	return names
}

// ChunkSigner writes the chunks of a body in the aws-chunked encoding. A nil ChunkSigner writes unsigned
// chunks.
type ChunkSigner struct{ chain *signatureChain }

// AppendChunk appends one framed chunk. data must not be empty, because an empty chunk ends the body.
func (s *ChunkSigner) AppendChunk(dst, data []byte) []byte {
	dst = s.appendHeader(dst, data)
	dst = append(dst, data...)
	return append(dst, '\r', '\n')
}

// AppendEnd appends the final, empty chunk. hasTrailer must be true for payload modes with a trailer, even if
// fields is empty. Field names must be lower-case.
func (s *ChunkSigner) AppendEnd(dst []byte, hasTrailer bool, fields []TrailerField) []byte {
	dst = s.appendHeader(dst, nil)
	if hasTrailer {
		for _, f := range fields {
			dst = append(dst, f.Name+":"+f.Value+"\r\n"...)
		}
		if s != nil {
			sum := s.chain.signTrailer(fields)
			dst = append(dst, "x-amz-trailer-signature:"...)
			dst = append(hex.AppendEncode(dst, sum[:]), '\r', '\n')
		}
	}
	return append(dst, '\r', '\n')
}

// appendHeader appends the chunk header line for data.
func (s *ChunkSigner) appendHeader(dst, data []byte) []byte {
	dst = strconv.AppendInt(dst, int64(len(data)), 16)
	if s != nil {
		sum := s.chain.signChunk(sha256.Sum256(data))
		dst = append(dst, ";chunk-signature="...)
		dst = hex.AppendEncode(dst, sum[:])
	}
	return append(dst, '\r', '\n')
}
