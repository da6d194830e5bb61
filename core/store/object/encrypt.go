package object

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

// cipherScope binds an encrypted message to the object or part it belongs to. The message cannot be decrypted
// under any other scope.
type cipherScope struct {
	block.Ref       // identifies the owner of the content
	size      int64 // bytes of the owner's content; 0 if not known until the body ends
}

// checksumsIndex is the message number reserved for an owner's encrypted checksums. Other message numbers are
// block indexes.
const checksumsIndex = 1<<32 - 1

// associatedData returns the AEAD associated data for message n of the scope. All fields except the last have
// a fixed length, so distinct messages never share associated data.
func (a cipherScope) associatedData(n int) []byte {
	b := make([]byte, 0, 64+len(a.Key))
	b = append(append(append(b, a.Owner[:]...), a.Bucket[:]...), a.Upload[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(a.Part))
	b = binary.BigEndian.AppendUint64(b, uint64(a.size))
	b = binary.BigEndian.AppendUint32(b, uint32(n))
	return append(b, a.Key...)
}

// encryptMessage encrypts message n of a scope in place. With a nil key it returns the message unchanged.
func (s *Store) encryptMessage(key *ssec.Key, a cipherScope, n int, message []byte) []byte {
	if key == nil {
		return message
	}
	return key.Seal(s.env.Secret(ssec.SaltSize), a.associatedData(n), message)
}

// secretChecksums is the plaintext of an EncryptedSums field. The server lacks the key, so it can never migrate
// this record.
type secretChecksums struct {
	Checksums []Checksum `cbor:"1,keyasint,omitempty"`
	// PartSums holds objectPart.Sum for each part of a multipart object that has a checksum.
	PartSums [][]byte `cbor:"2,keyasint,omitempty"`
}

// encryptChecksums encrypts checksums, which would otherwise let anyone confirm a guess of the plaintext. The
// ciphertext also serves to verify the SSE-C key; it is nil if key is nil. Encryption is deterministic, so
// that two concurrent completions of an upload produce the same version.
func encryptChecksums(key *ssec.Key, a cipherScope, sums []Checksum, partSums ...[]byte) ([]byte, error) {
	if key == nil {
		return nil, nil
	}
	raw, err := codec.Marshal(secretChecksums{sums, partSums})
	if err != nil {
		return nil, err
	}
	context := a.associatedData(checksumsIndex)
	return key.Seal(key.DeriveSalt(context, raw), context, raw), nil
}

// decryptChecksumList verifies the SSE-C key and returns the decrypted checksums. For unencrypted content it returns
// plain.
//
// Errors: ErrEncrypted, ErrNotEncrypted, ErrWrongKey.
func decryptChecksumList(key *ssec.Key, a cipherScope, encrypted []byte, plain []Checksum) (sums secretChecksums,
	err error) {
	switch {
	case key == nil && encrypted == nil:
		return secretChecksums{Checksums: plain}, nil
	case key == nil:
		return sums, ErrEncrypted
	case encrypted == nil:
		return sums, ErrNotEncrypted
	}
	raw, err := key.Open(a.associatedData(checksumsIndex), bytes.Clone(encrypted))
	if err != nil {
		return sums, ErrWrongKey
	}
	err = codec.Unmarshal(raw, &sums)
	return sums, err
}

// uploadScope returns the cipher scope of a multipart upload, which the completed object shares.
func uploadScope(b bucket.BucketID, k Key, id [16]byte) cipherScope {
	return cipherScope{Ref: block.Ref{Owner: id, Bucket: b, Key: string(k), Upload: id}}
}

// checkSSECKey verifies that key is the SSE-C key with which the upload was created.
//
// Errors: ErrEncrypted, ErrNotEncrypted, ErrUploadKey.
func (u uploadRow) checkSSECKey(b bucket.BucketID, k Key, id UploadID, key *ssec.Key) error {
	_, err := decryptChecksumList(key, uploadScope(b, k, id), u.EncryptedSums, nil)
	if err == ErrWrongKey {
		return ErrUploadKey
	}
	return err
}

// uploadID returns the ID of the multipart upload that created the version, or zero for a single-part object.
func (v version) uploadID() (id UploadID) {
	copy(id[:], v.Upload)
	return id
}

// objectScope returns the cipher scope of the object as a whole, which protects its checksums.
func (v version) objectScope(b bucket.BucketID, k Key) cipherScope {
	if v.Multipart {
		return uploadScope(b, k, v.uploadID())
	}
	return cipherScope{Ref: block.Ref{Owner: block.Owner(v.ID), Bucket: b, Key: string(k)}, size: v.Size}
}

// partScope returns the cipher scope of the blocks of the part that contains position at.
func (v version) partScope(b bucket.BucketID, k Key, at blockPosition) cipherScope {
	a := cipherScope{Ref: block.Ref{Owner: at.owner, Bucket: b, Key: string(k)}}
	if v.Multipart {
		a.Upload, a.Part, a.size = v.uploadID(), at.part, at.ownerSize
	}
	return a
}

// decryptChecksums verifies the version's SSE-C key and restores its checksums, including those of its parts.
//
// Errors: as decryptChecksumList; block.ErrCorrupt if the part list has been tampered with.
func (v *version) decryptChecksums(b bucket.BucketID, k Key, key *ssec.Key) error {
	if v.EncryptedSums != nil && v.Multipart {
		last := 0
		for _, p := range v.Parts {
			if p.Number <= last {
				return fmt.Errorf("object %s: part %d after part %d: %w", quoteKey(k), p.Number, last, block.ErrCorrupt)
			}
			last = p.Number
		}
		if last == 0 || len(v.Upload) != len(UploadID{}) {
			return fmt.Errorf("object %s: multipart object has no parts or no upload ID: %w", quoteKey(k),
				block.ErrCorrupt)
		}
	}
	sums, err := decryptChecksumList(key, v.objectScope(b, k), v.EncryptedSums, v.Checksums)
	if v.Checksums = sums.Checksums; err != nil || len(sums.PartSums) == 0 {
		return err
	}
	if len(sums.PartSums) != len(v.Parts) {
		return fmt.Errorf("object %s: %d parts, but checksums of %d: %w", quoteKey(k), len(v.Parts),
			len(sums.PartSums), block.ErrCorrupt)
	}
	v.Parts = slices.Clone(v.Parts)
	for i := range v.Parts {
		v.Parts[i].Sum = sums.PartSums[i]
	}
	return nil
}

// extractPartSums clears the plaintext checksums of the parts, which would leak information about the
// content, and returns them. It returns nil if the object has no checksum.
func (v version) extractPartSums() (sums [][]byte) {
	for i := range v.Parts {
		if len(v.Checksums) > 0 {
			sums = append(sums, v.Parts[i].Sum)
		}
		v.Parts[i].Sum = nil
	}
	return sums
}

// decryptBlock decrypts the block at position at, or the inline payload, in place. Unencrypted content is
// returned unchanged.
//
// Errors: block.ErrCorrupt.
func (o *Object) decryptBlock(at blockPosition, stored []byte) ([]byte, error) {
	if o.version.EncryptedSums == nil {
		return stored, nil
	}
	content, err := o.ssec.Open(o.version.partScope(o.bucket, o.key, at).associatedData(at.block), stored)
	if err != nil {
		return nil, fmt.Errorf("object %s, block %d: %w: %w", quoteKey(o.key), at.block, block.ErrCorrupt, err)
	}
	return content, nil
}

// decryptPartSums verifies the upload's SSE-C key, if the request provided one, and decrypts the checksums of
// its parts.
//
// Errors: ErrNotEncrypted, ErrUploadKey.
func decryptPartSums(b bucket.BucketID, k Key, id UploadID, up uploadRow, attempts []partAttempt, key *ssec.Key) error {
	if key == nil {
		return nil
	}
	if err := up.checkSSECKey(b, k, id, key); err != nil {
		return err
	}
	for i := range attempts {
		a := &attempts[i]
		scope := cipherScope{size: a.Size,
			Ref: block.Ref{Owner: a.owner, Bucket: b, Key: string(k), Upload: id, Part: a.Number}}
		sums, err := decryptChecksumList(key, scope, a.encryptedSums, nil)
		if err != nil {
			return fmt.Errorf("part %d: %w", a.Number, err)
		}
		a.Checksums = sums.Checksums
	}
	return nil
}

// cipherOverhead returns the number of bytes that encryption adds to each of the version's blocks or to its
// inline payload.
func (v version) cipherOverhead() int64 {
	if v.EncryptedSums == nil {
		return 0
	}
	return ssec.Overhead
}

// blockCapacity returns the number of plaintext bytes that fit in one block, allowing for encryption
// overhead.
func (s *Store) blockCapacity(key *ssec.Key) int64 {
	if key == nil {
		return s.blockSize
	}
	return s.blockSize - ssec.Overhead
}
