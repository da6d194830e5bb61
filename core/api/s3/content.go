package s3

import (
	"cmp"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"net/http"

	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/ssec"
	"granary/core/store/object"
)

// content is the content to store, from the body of a request or a copy. It verifies while it is read, and
// remembers the error of a failed read.
type content struct {
	env  rt.Env
	work []rt.Work // computation for every byte, for the simulator's clock
	body *auth.Body
	size int64 // announced
	typ  string
	ssec *ssec.Key // the customer's key
	// copied content comes from the store: a failed read is not the client's fault.
	copied bool
	read   int64
	err    error // of Read, other than io.EOF
	// spare are checksums that the client did not send, but that its upload may need.
	spare []*auth.Hasher
}

// Read reads content; see auth.Body.
func (b *content) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	b.read += int64(n)
	for _, h := range b.spare {
		h.Write(p[:n])
	}
	for _, w := range b.work {
		b.env.Charge(w, n)
	}
	if err != nil && err != io.EOF {
		if !b.copied {
			err = bodyFailure(err)
		}
		b.err = err
	}
	return n, err
}

// Sums returns the digests once all was read.
func (b *content) Sums() (object.Sums, error) {
	if b.err != nil {
		return object.Sums{}, b.err
	}
	s := b.body.Sums()
	sums := object.Sums{ETag: hex.EncodeToString(s.MD5[:])}
	if b.ssec != nil { // an MD5 would reveal the content
		sums.ETag = hex.EncodeToString(b.env.Secret(md5.Size))
	}
	if s.Checksum.Algorithm != auth.NoAlgorithm {
		sums.Checksums = []object.Checksum{{
			Algo: s.Checksum.Algorithm.String(), Value: s.Checksum.String(), Type: b.typ,
		}}
	}
	for _, h := range b.spare {
		sum := h.Sums().Checksum
		sums.Spare = append(sums.Spare, object.Checksum{Algo: sum.Algorithm.String(), Value: sum.String()})
	}
	return sums, nil
}

// SSEC implements object.Body.
func (b *content) SSEC() *ssec.Key { return b.ssec }

// blame returns the error of a write. If the body could not be read, that error takes precedence.
func (b *content) blame(err error) error {
	if b.err != nil && err != nil {
		return b.err
	}
	return err
}

// bodyFailure turns an error of reading a body into a failure.
func bodyFailure(err error) error {
	var a *auth.Error
	if errors.As(err, &a) {
		return err
	}
	var t interface{ Timeout() bool }
	if errors.As(err, &t) && t.Timeout() {
		return refuseCause("RequestTimeout", "", err)
	}
	var tooLarge *http.MaxBytesError
	if errors.As(err, &tooLarge) {
		return refuseCause("EntityTooLarge", "", err)
	}
	return refuseCause("IncompleteBody", "", err)
}

// content prepares to read the request's body as content. Typ is the type its checksum is stored with, empty
// for a part.
//
// What describes the body is read from real headers only: SDKs that presign a URL put the checksum of an
// empty body into its query.
func (c *call) content(typ string) (*content, error) {
	r := c.signed()
	spec, err := auth.NewBodySpec(&r, c.verified.Payload)
	switch {
	case err != nil:
		return nil, err
	case spec.Length < 0:
		return nil, refuse("MissingContentLength", "")
	case spec.Length > object.PutMax:
		return nil, refuse("EntityTooLarge", "").with("ProposedSize", itoa(spec.Length)).
			with("MaxSizeAllowed", itoa(object.PutMax))
	}
	sent := spec.Checksum.Algorithm
	if typ != "" {
		if spec.Checksum.Algorithm, err = c.keptSum(sent); err != nil {
			return nil, err
		}
	}
	spec.SkipMD5 = c.ssec != nil
	c.body = &content{env: c.h.env, work: work(spec, c.verified.Payload.Mode), ssec: c.ssec,
		body: auth.NewBody(c.source(), c.verified.Payload, spec), size: spec.Length, typ: typ}
	if typ == "" {
		c.body.spare = spareHashers(sent)
	}
	return c.body, nil
}

// keptSum returns the algorithm of an object's checksum: that of the sent value, else the requested one, else
// the default one.
func (c *call) keptSum(sent auth.Algorithm) (auth.Algorithm, error) {
	named, err := auth.ParseAlgorithm(c.fields.Get("X-Amz-Checksum-Algorithm"))
	return cmp.Or(sent, named, defaultSum), err
}

// spareHashers compute checksums that the upload of a part may need besides the sent one: the default one,
// and any CRC if there was none.
func spareHashers(sent auth.Algorithm) (all []*auth.Hasher) {
	for a := auth.CRC32; a <= auth.CRC64NVME; a++ {
		if sent == auth.NoAlgorithm || a == defaultSum && a != sent {
			all = append(all, auth.NewHasher(auth.HasherOptions{SkipMD5: true, Algorithm: a}))
		}
	}
	return all
}

// work is the computation for a body's digests and signatures. CRCs are negligible.
func work(spec auth.BodySpec, mode auth.Mode) (kinds []rt.Work) {
	if !spec.SkipMD5 || spec.HasMD5 {
		kinds = append(kinds, rt.MD5)
	}
	if mode == auth.Hashed || mode == auth.SignedChunks || mode == auth.SignedChunksTrailer ||
		spec.Checksum.Algorithm == auth.SHA256 {
		kinds = append(kinds, rt.SHA256)
	}
	return kinds
}

// source returns the body as it comes over the wire.
func (c *call) source() io.Reader {
	if c.http.Body == nil {
		return http.NoBody
	}
	return c.http.Body
}

// digests says what the digest headers of a request with a document cover.
type digests uint8

const (
	digestsChecked  digests = iota // the document
	digestsRequired                // the document, and one must be there: Content-MD5 or a signed hash
	digestsOfObject                // the checksums cover an object
)

// readDocument reads a body that is an XML document of up to most bytes.
func (c *call) readDocument(most int64, about digests) ([]byte, error) {
	r := c.signed()
	if about == digestsOfObject {
		r.Header = withoutChecksums(r.Header)
	}
	spec, err := auth.NewBodySpec(&r, c.verified.Payload)
	if err != nil {
		return nil, err
	}
	if spec.Length > most {
		return nil, refuse("MaxMessageLengthExceeded", "").with("MaxMessageLengthBytes", itoa(most))
	}
	if about == digestsRequired && !spec.HasMD5 && !spec.HasChecksum && !spec.InTrailer &&
		c.verified.Payload.Mode == auth.Unsigned {
		return nil, refuse("InvalidRequest",
			"Content-MD5 or an x-amz-checksum header is needed for this request.")
	}
	spec.SkipMD5 = true
	c.body = &content{body: auth.NewBody(c.source(), c.verified.Payload, spec), size: spec.Length}
	c.received = c.h.documents.Document(c.ctx, c.body)
	b, err := io.ReadAll(io.LimitReader(c.received, most+1))
	switch {
	case err != nil:
		return nil, err
	case int64(len(b)) > most:
		return nil, refuse("MaxMessageLengthExceeded", "").with("MaxMessageLengthBytes", itoa(most))
	}
	return b, c.renewRights()
}

// withoutChecksums returns the headers without those of a body's checksum.
func withoutChecksums(h http.Header) http.Header {
	out := maps.Clone(h)
	for a := range auth.Algorithms {
		delete(out, a.Header())
	}
	delete(out, "X-Amz-Sdk-Checksum-Algorithm")
	return out
}
