package model

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/codec"
	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/bucket"
)

// Errors for SSE-C (server-side encryption with customer-provided keys), for use with errors.Is.
var (
	ErrEncrypted    = errors.New("the object is encrypted with SSE-C: provide the customer key")
	ErrNotEncrypted = errors.New("the object is not encrypted, but an SSE-C key was provided")
	ErrWrongKey     = errors.New("the SSE-C key does not match the key used to encrypt the object")
	ErrUploadKey    = errors.New("the SSE-C key does not match the key used to create the upload")
)

// CipherScope binds an encrypted message to the object or part it belongs to. The message cannot be decrypted
// under any other scope.
type CipherScope struct {
	block.Ref       // identifies the owner of the content
	Size      int64 // bytes of the owner's content; 0 if not known until the body ends
}

// checksumsIndex is the message number reserved for an owner's encrypted checksums. Other message numbers are
// block indexes.
const checksumsIndex = 1<<32 - 1

// AssociatedData returns the AEAD associated data for message n of the scope. All fields except the last have
// a fixed length, so distinct messages never share associated data.
func (s CipherScope) AssociatedData(n int) []byte {
	b := make([]byte, 0, 64+len(s.Key))
	b = append(append(append(b, s.Owner[:]...), s.Bucket[:]...), s.Upload[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(s.Part))
	b = binary.BigEndian.AppendUint64(b, uint64(s.Size))
	b = binary.BigEndian.AppendUint32(b, uint32(n))
	return append(b, s.Key...)
}

// secretChecksums is the plaintext of an EncryptedSums field. The server lacks the key, so it can never migrate
// this record.
type secretChecksums struct {
	Checksums []Checksum `cbor:"1,keyasint,omitempty"`
	// PartSums holds Part.Sum for each part of a multipart object that has a checksum.
	PartSums [][]byte `cbor:"2,keyasint,omitempty"`
}

// EncryptChecksums encrypts checksums, which would otherwise let anyone confirm a guess of the plaintext. The
// ciphertext also serves to verify the SSE-C key; it is nil if key is nil. Encryption is deterministic, so
// that two concurrent completions of an upload produce the same version.
func EncryptChecksums(key *ssec.Key, a CipherScope, sums []Checksum, partSums ...[]byte) ([]byte, error) {
	if key == nil {
		return nil, nil
	}
	raw, err := codec.Marshal(secretChecksums{sums, partSums})
	if err != nil {
		return nil, err
	}
	context := a.AssociatedData(checksumsIndex)
	return key.Seal(key.DeriveSalt(context, raw), context, raw), nil
}

// DecryptChecksumList verifies the SSE-C key and returns the decrypted checksums. For unencrypted content it returns
// plain.
//
// Errors: ErrEncrypted, ErrNotEncrypted, ErrWrongKey.
func DecryptChecksumList(key *ssec.Key, a CipherScope, encrypted []byte, plain []Checksum) (sums secretChecksums,
	err error) {
	switch {
	case key == nil && encrypted == nil:
		return secretChecksums{Checksums: plain}, nil
	case key == nil:
		return sums, ErrEncrypted
	case encrypted == nil:
		return sums, ErrNotEncrypted
	}
	raw, err := key.Open(a.AssociatedData(checksumsIndex), bytes.Clone(encrypted))
	if err != nil {
		return sums, ErrWrongKey
	}
	err = codec.Unmarshal(raw, &sums)
	return sums, err
}

// UploadScope returns the cipher scope of a multipart upload, which the completed object shares.
func UploadScope(b bucket.BucketID, k Key, id [16]byte) CipherScope {
	return CipherScope{Ref: block.Ref{Owner: id, Bucket: b, Key: string(k), Upload: id}}
}

// CheckSSECKey verifies that key is the SSE-C key with which the upload was created.
//
// Errors: ErrEncrypted, ErrNotEncrypted, ErrUploadKey.
func (u UploadRow) CheckSSECKey(b bucket.BucketID, k Key, id UploadID, key *ssec.Key) error {
	_, err := DecryptChecksumList(key, UploadScope(b, k, id), u.EncryptedSums, nil)
	if err == ErrWrongKey {
		return ErrUploadKey
	}
	return err
}

// uploadID returns the ID of the multipart upload that created the version, or zero for a single-part object.
func (v Version) uploadID() (id UploadID) {
	copy(id[:], v.Upload)
	return id
}

// ObjectScope returns the cipher scope of the object as a whole, which protects its checksums.
func (v Version) ObjectScope(b bucket.BucketID, k Key) CipherScope {
	if v.Multipart {
		return UploadScope(b, k, v.uploadID())
	}
	return CipherScope{Ref: block.Ref{Owner: block.Owner(v.ID), Bucket: b, Key: string(k)}, Size: v.Size}
}

// PartScope returns the cipher scope of the blocks of the part that contains position at.
func (v Version) PartScope(b bucket.BucketID, k Key, at BlockPosition) CipherScope {
	a := CipherScope{Ref: block.Ref{Owner: at.Owner, Bucket: b, Key: string(k)}}
	if v.Multipart {
		a.Upload = v.uploadID()
		a.Part = at.part
		a.Size = at.ownerSize
	}
	return a
}

// DecryptChecksums verifies the version's SSE-C key and restores its checksums, including those of its parts.
//
// Errors: as DecryptChecksumList; block.ErrCorrupt if the part list has been tampered with.
func (v *Version) DecryptChecksums(b bucket.BucketID, k Key, key *ssec.Key) error {
	if v.EncryptedSums != nil && v.Multipart {
		last := 0
		for _, p := range v.Parts {
			if p.Number <= last {
				return fmt.Errorf("object %s: part %d after part %d: %w", QuoteKey(k), p.Number, last, block.ErrCorrupt)
			}
			last = p.Number
		}
		if last == 0 || len(v.Upload) != len(UploadID{}) {
			return fmt.Errorf("object %s: multipart object has no parts or no upload ID: %w", QuoteKey(k),
				block.ErrCorrupt)
		}
	}

	sums, err := DecryptChecksumList(key, v.ObjectScope(b, k), v.EncryptedSums, v.Checksums)
	v.Checksums = sums.Checksums
	if err != nil {
		return err
	}
	if len(sums.PartSums) == 0 {
		return nil
	}
	if len(sums.PartSums) != len(v.Parts) {
		return fmt.Errorf("object %s: %d parts, but checksums of %d: %w", QuoteKey(k), len(v.Parts),
			len(sums.PartSums), block.ErrCorrupt)
	}

	v.Parts = slices.Clone(v.Parts)
	for i := range v.Parts {
		v.Parts[i].Sum = sums.PartSums[i]
	}
	return nil
}

// ExtractPartSums clears the plaintext checksums of the parts, which would leak information about the
// content, and returns them. It returns nil if the object has no checksum.
func (v *Version) ExtractPartSums() (sums [][]byte) {
	v.Parts = slices.Clone(v.Parts)
	for i := range v.Parts {
		if len(v.Checksums) > 0 {
			sums = append(sums, v.Parts[i].Sum)
		}
		v.Parts[i].Sum = nil
	}
	return sums
}

// CipherOverhead returns the number of bytes that encryption adds to each of the version's blocks or to its
// inline payload.
func (v Version) CipherOverhead() int64 {
	if v.EncryptedSums == nil {
		return 0
	}
	return ssec.Overhead
}
