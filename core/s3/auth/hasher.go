package auth

import (
	"crypto/md5"
	"crypto/sha256"
	"hash"
)

// Sums are the digests of a stream. Those not selected are zero.
type Sums struct {
	Size     int64 // bytes
	MD5      [16]byte
	SHA256   [32]byte
	Checksum Checksum
}

// HasherOptions select the digests of a Hasher. The zero value computes the MD5, for ETags.
type HasherOptions struct {
	SkipMD5   bool
	SHA256    bool
	Algorithm Algorithm // one checksum more; none when zero
}

// Hasher computes the digests of a stream, each once: a SHA256 checksum and a SHA-256 payload hash are
// computed together, and so are an MD5 checksum and the MD5.
type Hasher struct {
	size      int64
	algorithm Algorithm
	md5       hash.Hash // nil: not asked for
	sha256    hash.Hash // nil: not asked for, neither way
	checksum  hash.Hash // nil: none, or one of the above
}

// NewHasher returns a Hasher of an empty stream.
func NewHasher(o HasherOptions) *Hasher {
	h := &Hasher{algorithm: o.Algorithm}
	if !o.SkipMD5 || o.Algorithm == MD5 {
		h.md5 = md5.New()
	}
	if o.SHA256 || o.Algorithm == SHA256 {
		h.sha256 = sha256.New()
	}
	if o.Algorithm != NoAlgorithm && o.Algorithm != SHA256 && o.Algorithm != MD5 {
		h.checksum = o.Algorithm.newHash()
	}
	return h
}

// Write adds bytes to the stream. It never fails.
func (h *Hasher) Write(p []byte) (int, error) {
	h.size += int64(len(p))
	for _, d := range [...]hash.Hash{h.md5, h.sha256, h.checksum} {
		if d != nil {
			d.Write(p)
		}
	}
	return len(p), nil
}

// Sums returns the digests of what was written so far; more may be written after.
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
