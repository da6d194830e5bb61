package request

import (
	"cmp"
	"crypto/md5"
	"encoding/hex"
	"io"
	"net/http"
	"strconv"

	"granary/core/api/s3/internal/s3err"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/ssec"
	"granary/core/store/object"
)

// Body reads the object data to store, from a request body or a copy source. It verifies the data as
// it is read, and remembers the first read error.
type Body struct {
	env      rt.Env
	work     []rt.Work // per-byte CPU work to charge to the simulator's clock
	verifier *auth.BodyVerifier
	Size     int64 // declared length
	typ      string
	ssec     *ssec.Key // SSE-C key, or nil
	// fromCopy is set if the data comes from the store, so that a read error is not the client's fault.
	fromCopy bool
	read     int64
	err      error // error from Read, other than io.EOF
	// spare computes checksums that the client did not send, but that its multipart upload may need.
	spare []*auth.Hasher
	// pipeline computes the slowest digests of a large upload, and charges them. It is nil for other bodies.
	pipeline *hashPipeline
}

// Read reads object data, verifies it (see auth.BodyVerifier) and feeds it to the extra checksums. It records
// any error other than io.EOF, after converting it to an S3 error unless the data comes from a copy source.
func (b *Body) Read(p []byte) (int, error) {
	n, err := b.verifier.Read(p)
	b.read += int64(n)
	for _, h := range b.spare {
		h.Write(p[:n])
	}
	for _, w := range b.work {
		b.env.Charge(w, n)
	}
	if err != nil && err != io.EOF {
		if !b.fromCopy {
			err = s3err.FromBodyRead(err)
		}
		b.err = err
	}
	return n, err
}

// Sums returns the ETag and checksums. It must be called after all data has been read.
func (b *Body) Sums() (object.BodyDigests, error) {
	if b.err != nil {
		return object.BodyDigests{}, b.err
	}
	s := b.verifier.Sums()
	sums := object.BodyDigests{ETag: hex.EncodeToString(s.MD5[:])}
	if b.ssec != nil { // an MD5 ETag would leak information about the plaintext
		sums.ETag = hex.EncodeToString(b.env.Secret(md5.Size))
	}
	if s.Checksum.Algorithm != auth.NoAlgorithm {
		sums.Checksums = []object.Checksum{{
			Algo:  s.Checksum.Algorithm.String(),
			Value: s.Checksum.String(),
			Type:  b.typ,
		}}
	}

	for _, h := range b.spare {
		sum := h.Sums().Checksum
		sums.Computed = append(sums.Computed, object.Checksum{Algo: sum.Algorithm.String(), Value: sum.String()})
	}
	return sums, nil
}

// SSEC returns the customer-provided key with which the store must encrypt the data, or nil.
func (b *Body) SSEC() *ssec.Key { return b.ssec }

// SentAlgorithm returns the algorithm of the checksum that the client sent, if any. It must be called after all data
// has been read.
func (b *Body) SentAlgorithm() auth.Algorithm { return b.verifier.Sums().Checksum.Algorithm }

// PreferReadError returns the error to report for a write that failed with err. An error from reading the
// body takes precedence.
func (b *Body) PreferReadError(err error) error {
	if b.err != nil && err != nil {
		return b.err
	}
	return err
}

// OpenBody prepares to read the request body as object data. typ is the checksum type to store, or
// empty for a part.
func (r *Request) OpenBody(typ string) (*Body, error) {
	parts := r.bodyRequest()
	spec, err := auth.NewBodySpec(&parts, r.Signature.Payload)
	switch {
	case err != nil:
		return nil, err
	case spec.Length < 0:
		return nil, s3err.New("MissingContentLength", "")
	case spec.Length > object.PutMax:
		return nil, s3err.New("EntityTooLarge", "").AddDetail("ProposedSize", strconv.FormatInt(spec.Length, 10)).
			AddDetail("MaxSizeAllowed", strconv.FormatInt(object.PutMax, 10))
	}

	sent := spec.Checksum.Algorithm
	if typ != "" {
		if spec.Checksum.Algorithm, err = r.storedChecksumAlgorithm(sent); err != nil {
			return nil, err
		}
	}

	r.body = r.newBody(r.rawBody(), r.Signature.Payload, spec, typ)
	if typ == "" {
		r.body.spare = extraPartHashers(sent)
	}
	r.body.usePipeline(r.Hashes, r.Signature.Payload.Mode)
	return r.body, nil
}

// newBody returns the object data in content, with the request's SSE-C key.
func (r *Request) newBody(content io.Reader, payload auth.Payload, spec auth.BodySpec, typ string) *Body {
	// An SSE-C object gets a random ETag, so its MD5 is needed only to verify Content-MD5.
	spec.SkipMD5 = r.SSEC != nil
	return &Body{
		env:      r.Env,
		work:     hashingCPUWork(spec, payload.Mode),
		ssec:     r.SSEC,
		verifier: auth.NewBodyVerifier(content, payload, spec),
		Size:     spec.Length,
		typ:      typ,
	}
}

// usePipeline lets a large body use several cores for its digests. The signatures of chunks stay in the request's task.
func (b *Body) usePipeline(pool *HashPool, mode auth.PayloadMode) {
	b.pipeline = pool.newPipeline(b.Size)
	if b.pipeline == nil {
		return
	}
	b.verifier.UseFeeder(b.pipeline)
	b.work = nil
	if mode == auth.SignedChunks || mode == auth.SignedChunksTrailer {
		b.work = []rt.Work{rt.SHA256}
	}
}

// storedChecksumAlgorithm returns the checksum algorithm to store with an object: the algorithm of the
// checksum that was sent, otherwise the requested one, otherwise the default.
func (r *Request) storedChecksumAlgorithm(sent auth.Algorithm) (auth.Algorithm, error) {
	named, err := auth.ParseAlgorithm(r.Headers.Get("X-Amz-Checksum-Algorithm"))
	return cmp.Or(sent, named, DefaultChecksum), err
}

// extraPartHashers returns hashers for the checksums that a part may need besides the one that was sent: the
// default checksum, and every CRC if none was sent.
func extraPartHashers(sent auth.Algorithm) (all []*auth.Hasher) {
	for a := auth.CRC32; a <= auth.CRC64NVME; a++ {
		if sent == auth.NoAlgorithm || (a == DefaultChecksum && a != sent) {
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

// BytesReceived returns the number of bytes of verified content that have been read from the body.
func (r *Request) BytesReceived() int64 {
	if r.body == nil {
		return 0
	}
	return r.body.read
}

// rawBody returns the undecoded request body. It is never nil.
func (r *Request) rawBody() io.Reader {
	if r.HTTP.Body == nil {
		return http.NoBody
	}
	return timing.RequestBody{Body: r.HTTP.Body, Record: r.Timing}
}

// NewCopyBody returns a body that reads copied data from r and computes new checksums. It carries the
// request's SSE-C key, if any.
func (r *Request) NewCopyBody(content io.Reader, algo auth.Algorithm, typ string) object.Body {
	spec := auth.BodySpec{
		Length:   -1,
		Checksum: auth.Checksum{Algorithm: cmp.Or(algo, DefaultChecksum)},
	}
	b := r.newBody(content, auth.Payload{}, spec, typ)
	b.fromCopy = true
	b.work = nil // the simulator charges only the hashes of request bodies
	return b
}

// FullObject is the checksum type of an object that was written in one request.
const FullObject = "FULL_OBJECT"

// DefaultChecksum is the checksum algorithm used if the client specifies none.
//
// Source: "Checking object integrity in Amazon S3" in the S3 user guide.
const DefaultChecksum = auth.CRC64NVME
