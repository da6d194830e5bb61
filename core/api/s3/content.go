package s3

import (
	"cmp"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"net/http"

	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/ssec"
	"granary/core/store/object"
)

// verifyingReader reads the object data to store, from a request body or a copy source. It verifies the data as
// it is read, and remembers the first read error.
type verifyingReader struct {
	env  rt.Env
	work []rt.Work // per-byte CPU work to charge to the simulator's clock
	body *auth.BodyVerifier
	size int64 // declared length
	typ  string
	ssec *ssec.Key // SSE-C key, or nil
	// fromCopy is set if the data comes from the store, so that a read error is not the client's fault.
	fromCopy bool
	read     int64
	err      error // error from Read, other than io.EOF
	// spare computes checksums that the client did not send, but that its multipart upload may need.
	spare []*auth.Hasher
}

// Read reads object data, verifies it (see auth.BodyVerifier) and feeds it to the extra checksums. It records
// any error other than io.EOF, after converting it to an S3 error unless the data comes from a copy source.
func (b *verifyingReader) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	b.read += int64(n)
	for _, h := range b.spare {
		h.Write(p[:n])
	}
	for _, w := range b.work {
		b.env.Charge(w, n)
	}
	if err != nil && err != io.EOF {
		if !b.fromCopy {
			err = bodyReadError(err)
		}
		b.err = err
	}
	return n, err
}

// Sums returns the ETag and checksums. It must be called after all data has been read.
func (b *verifyingReader) Sums() (object.BodyDigests, error) {
	if b.err != nil {
		return object.BodyDigests{}, b.err
	}
	s := b.body.Sums()
	sums := object.BodyDigests{ETag: hex.EncodeToString(s.MD5[:])}
	if b.ssec != nil { // an MD5 ETag would leak information about the plaintext
		sums.ETag = hex.EncodeToString(b.env.Secret(md5.Size))
	}
	if s.Checksum.Algorithm != auth.NoAlgorithm {
		sums.Checksums = []object.Checksum{{
			Algo: s.Checksum.Algorithm.String(), Value: s.Checksum.String(), Type: b.typ,
		}}
	}
	for _, h := range b.spare {
		sum := h.Sums().Checksum
		sums.Computed = append(sums.Computed, object.Checksum{Algo: sum.Algorithm.String(), Value: sum.String()})
	}
	return sums, nil
}

// SSEC returns the customer-provided key with which the store must encrypt the data, or nil.
func (b *verifyingReader) SSEC() *ssec.Key { return b.ssec }

// preferReadError returns the error to report for a write that failed with err. An error from reading the
// body takes precedence.
func (b *verifyingReader) preferReadError(err error) error {
	if b.err != nil && err != nil {
		return b.err
	}
	return err
}

// bodyReadError converts an error from reading a request body to an S3 error.
func bodyReadError(err error) error {
	if _, ok := errors.AsType[*auth.Error](err); ok {
		return err
	}
	var t interface{ Timeout() bool }
	if errors.As(err, &t) && t.Timeout() {
		return wrapError("RequestTimeout", "", err)
	}
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return wrapError("EntityTooLarge", "", err)
	}
	return wrapError("IncompleteBody", "", err)
}

// newVerifyingReader prepares to read the request body as object data. typ is the checksum type to store, or
// empty for a part.
func (c *request) newVerifyingReader(typ string) (*verifyingReader, error) {
	r := c.bodyRequest()
	spec, err := auth.NewBodySpec(&r, c.verified.Payload)
	switch {
	case err != nil:
		return nil, err
	case spec.Length < 0:
		return nil, newError("MissingContentLength", "")
	case spec.Length > object.PutMax:
		return nil, newError("EntityTooLarge", "").addDetail("ProposedSize", itoa(spec.Length)).
			addDetail("MaxSizeAllowed", itoa(object.PutMax))
	}
	sent := spec.Checksum.Algorithm
	if typ != "" {
		if spec.Checksum.Algorithm, err = c.storedChecksumAlgorithm(sent); err != nil {
			return nil, err
		}
	}
	spec.SkipMD5 = c.ssec != nil
	c.body = &verifyingReader{env: c.h.env, work: hashingCPUWork(spec, c.verified.Payload.Mode), ssec: c.ssec,
		body: auth.NewBodyVerifier(c.rawBody(), c.verified.Payload, spec), size: spec.Length, typ: typ}
	if typ == "" {
		c.body.spare = extraPartHashers(sent)
	}
	return c.body, nil
}

// storedChecksumAlgorithm returns the checksum algorithm to store with an object: the algorithm of the
// checksum that was sent, otherwise the requested one, otherwise the default.
func (c *request) storedChecksumAlgorithm(sent auth.Algorithm) (auth.Algorithm, error) {
	named, err := auth.ParseAlgorithm(c.headers.Get("X-Amz-Checksum-Algorithm"))
	return cmp.Or(sent, named, defaultChecksum), err
}

// extraPartHashers returns hashers for the checksums that a part may need besides the one that was sent: the
// default checksum, and every CRC if none was sent.
func extraPartHashers(sent auth.Algorithm) (all []*auth.Hasher) {
	for a := auth.CRC32; a <= auth.CRC64NVME; a++ {
		if sent == auth.NoAlgorithm || a == defaultChecksum && a != sent {
			all = append(all, auth.NewHasher(auth.HasherOptions{SkipMD5: true, Algorithm: a}))
		}
	}
	return all
}

// hashingCPUWork returns the hash computations that a body's digests and signatures require. CRCs are negligible
// and omitted.
func hashingCPUWork(spec auth.BodySpec, mode auth.PayloadMode) (kinds []rt.Work) {
	if !spec.SkipMD5 || spec.HasMD5 {
		kinds = append(kinds, rt.MD5)
	}
	if mode == auth.Hashed || mode == auth.SignedChunks || mode == auth.SignedChunksTrailer ||
		spec.Checksum.Algorithm == auth.SHA256 {
		kinds = append(kinds, rt.SHA256)
	}
	return kinds
}

// rawBody returns the undecoded request body. It is never nil.
func (c *request) rawBody() io.Reader {
	if c.http.Body == nil {
		return http.NoBody
	}
	return timing.RequestBody{Body: c.http.Body, Record: c.timing}
}

// bodyDigestMode specifies how to treat the digest headers of a request with an XML body.
type bodyDigestMode uint8

const (
	digestsChecked  bodyDigestMode = iota // verify digests against the document, if present
	digestsRequired                       // likewise, but Content-MD5, a checksum or a signed hash is required
	digestsOfObject                       // the checksum headers describe an object, not the document
)

// readBufferedBody reads a request body of at most maxBytes into memory and verifies its digests. It then
// reloads the request's permissions, which may have changed while the client was sending the body.
func (c *request) readBufferedBody(maxBytes int64, mode bodyDigestMode) ([]byte, error) {
	r := c.bodyRequest()
	if mode == digestsOfObject {
		r.Header = withoutChecksums(r.Header)
	}
	spec, err := auth.NewBodySpec(&r, c.verified.Payload)
	if err != nil {
		return nil, err
	}
	if spec.Length > maxBytes {
		return nil, newError("MaxMessageLengthExceeded", "").addDetail("MaxMessageLengthBytes", itoa(maxBytes))
	}
	if mode == digestsRequired && !spec.HasMD5 && !spec.HasChecksum && !spec.InTrailer &&
		c.verified.Payload.Mode == auth.Unsigned {
		return nil, newError("InvalidRequest",
			"This request requires a Content-MD5 or x-amz-checksum header.")
	}
	spec.SkipMD5 = true
	c.body = &verifyingReader{body: auth.NewBodyVerifier(c.rawBody(), c.verified.Payload, spec), size: spec.Length}
	c.received = c.h.documents.NewBodyReader(c.ctx, c.body)
	b, err := io.ReadAll(io.LimitReader(c.received, maxBytes+1))
	switch {
	case err != nil:
		return nil, err
	case int64(len(b)) > maxBytes:
		return nil, newError("MaxMessageLengthExceeded", "").addDetail("MaxMessageLengthBytes", itoa(maxBytes))
	}
	return b, c.refreshPermissions()
}

// withoutChecksums returns a copy of the headers without the checksum headers.
func withoutChecksums(h http.Header) http.Header {
	out := maps.Clone(h)
	for a := range auth.Algorithms {
		delete(out, a.HeaderName())
	}
	delete(out, "X-Amz-Sdk-Checksum-Algorithm")
	return out
}
