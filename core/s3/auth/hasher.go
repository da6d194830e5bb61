package auth

import (
	"crypto/md5"
	"crypto/sha256"
	"hash"
)

// Sums holds the size and digests of a stream. Digests that were not requested are zero.
type Sums struct {
	Size     int64 // bytes
	MD5      [16]byte
	SHA256   [32]byte
	Checksum Checksum
}

// HasherOptions selects the digests that a Hasher computes. The zero value computes only the MD5, for ETags.
type HasherOptions struct {
	SkipMD5   bool
	SHA256    bool
	Algorithm Algorithm // an additional checksum, or zero for none
}

// Hasher computes several digests of a stream in one pass. A SHA256 checksum shares its computation with the
// SHA-256 payload hash, and an MD5 checksum with the ETag's MD5.
type Hasher struct {
	size      int64
	algorithm Algorithm
	md5       hash.Hash // nil if not requested
	sha256    hash.Hash // nil if needed for neither payload hash nor checksum
	checksum  hash.Hash // nil if not requested, or shared with md5 or sha256
}

// DigestFeeder writes a stream to its two slowest digests in place of a Hasher, possibly later and in other tasks.
// After an error, the digests are unusable.
type DigestFeeder interface {
	// Begin passes the digests, before any other call. Either is nil if it is not needed.
	Begin(md5, sha256 hash.Hash)
	// Feed adds bytes to the stream. It must not retain p.
	Feed(p []byte) error
	// Flush ends the stream, and returns once the digests have all of it.
	Flush() error
}

// NewHasher returns a Hasher for the digests selected by o.
func NewHasher(o HasherOptions) *Hasher {
	h := &Hasher{algorithm: o.Algorithm}
	if !o.SkipMD5 || o.Algorithm == MD5 {
		h.md5 = md5.New()
	}
	if o.SHA256 || o.Algorithm == SHA256 {
		h.sha256 = sha256.New()
	}
	if o.Algorithm != NoAlgorithm && o.Algorithm != SHA256 && o.Algorithm != MD5 {
		h.checksum = algorithms[o.Algorithm].newHash()
	}
	return h
}

// Write adds bytes to the stream. It never fails.
func (h *Hasher) Write(p []byte) (int, error) {
	if h.md5 != nil {
		h.md5.Write(p)
	}
	if h.sha256 != nil {
		h.sha256.Write(p)
	}
	h.writeSizeAndChecksum(p)
	return len(p), nil
}

// writeSizeAndChecksum is the part of Write that a DigestFeeder does not take over.
func (h *Hasher) writeSizeAndChecksum(p []byte) {
	h.size += int64(len(p))
	if h.checksum != nil {
		h.checksum.Write(p)
	}
}

// Sums returns the digests of the bytes written so far. Writing may continue afterwards.
func (h *Hasher) Sums() Sums {
	s := Sums{Size: h.size, Checksum: Checksum{Algorithm: h.algorithm}}
	if h.md5 != nil {
		h.md5.Sum(s.MD5[:0])
	}
	if h.sha256 != nil {
		h.sha256.Sum(s.SHA256[:0])
	}
	if h.checksum != nil {
		h.checksum.Sum(s.Checksum.Value[:0])
	}
	switch h.algorithm {
	case SHA256:
		copy(s.Checksum.Value[:], s.SHA256[:])
	case MD5:
		copy(s.Checksum.Value[:], s.MD5[:])
	}
	return s
}
