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

// Kinds of errors of content that is encrypted under a customer's key, for errors.Is.
var (
	ErrEncrypted    = errors.New("the content is encrypted: the customer's key is needed")
	ErrNotEncrypted = errors.New("the content is not encrypted, but a customer's key was sent")
	ErrWrongKey     = errors.New("the content is encrypted under another customer's key")
	ErrUploadKey    = errors.New("the upload was begun with another customer's key")
)

// subject is what an encrypted message belongs to. Elsewhere the message cannot be decrypted.
type subject struct {
	block.Ref       // of the owner
	size      int64 // of the owner's content; 0 where it is not known before the end
}

// sumsOf stands for the sums among the numbers of an owner's blocks.
const sumsOf = 1<<32 - 1

// context returns the associated data of message n of the subject. All fields but the last have a fixed
// length, so that different messages never have the same context.
func (a subject) context(n int) []byte {
	b := make([]byte, 0, 64+len(a.Key))
	b = append(append(append(b, a.Owner[:]...), a.Bucket[:]...), a.Upload[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(a.Part))
	b = binary.BigEndian.AppendUint64(b, uint64(a.size))
	b = binary.BigEndian.AppendUint32(b, uint32(n))
	return append(b, a.Key...)
}

// encrypt encrypts message n of a subject in place. Without a key it returns the message as it is.
func (s *Store) encrypt(key *ssec.Key, a subject, n int, message []byte) []byte {
	if key == nil {
		return message
	}
	return key.Seal(s.env.Secret(ssec.SaltSize), a.context(n), message)
}

// encryptSums encrypts checksums, with which anybody could confirm a guess of the content. The result also
// tells the right key from others; without a key it is nil. The same arguments give the same result, so that
// two concurrent completions of an upload make the same version.
func encryptSums(key *ssec.Key, a subject, sums []Checksum) ([]byte, error) {
	if key == nil {
		return nil, nil
	}
	raw, err := codec.Marshal(sums)
	if err != nil {
		return nil, err
	}
	context := a.context(sumsOf)
	return key.Seal(key.Salt(context, raw), context, raw), nil
}

// decryptSums checks the key of content, and returns the decrypted checksums; have, if the content is not
// encrypted.
//
// Errors: ErrEncrypted, ErrNotEncrypted, ErrWrongKey.
func decryptSums(key *ssec.Key, a subject, encrypted []byte, have []Checksum) (sums []Checksum, err error) {
	switch {
	case key == nil && encrypted == nil:
		return have, nil
	case key == nil:
		return nil, ErrEncrypted
	case encrypted == nil:
		return nil, ErrNotEncrypted
	}
	raw, err := key.Open(a.context(sumsOf), bytes.Clone(encrypted))
	if err != nil {
		return nil, ErrWrongKey
	}
	return sums, codec.Unmarshal(raw, &sums)
}

// uploadSubject is that of an upload itself, and of the object that it becomes.
func uploadSubject(b bucket.BucketID, k Key, id [16]byte) subject {
	return subject{Ref: block.Ref{Owner: id, Bucket: b, Key: string(k), Upload: id}}
}

// unlock checks the customer's key of an upload.
//
// Errors: ErrEncrypted, ErrNotEncrypted, ErrUploadKey.
func (u uploadRow) unlock(b bucket.BucketID, k Key, id UploadID, key *ssec.Key) error {
	_, err := decryptSums(key, uploadSubject(b, k, id), u.EncryptedSums, nil)
	if err == ErrWrongKey {
		return ErrUploadKey
	}
	return err
}

// uploadID is the upload that the version was, zero for none.
func (v version) uploadID() (id UploadID) {
	copy(id[:], v.Upload)
	return id
}

// subject is that of an object as a whole.
func (v version) subject(b bucket.BucketID, k Key) subject {
	if v.Multipart {
		return uploadSubject(b, k, v.uploadID())
	}
	return subject{Ref: block.Ref{Owner: block.Owner(v.ID), Bucket: b, Key: string(k)}, size: v.Size}
}

// partSubject is that of the blocks at a place.
func (v version) partSubject(b bucket.BucketID, k Key, at place) subject {
	a := subject{Ref: block.Ref{Owner: at.owner, Bucket: b, Key: string(k)}}
	if v.Multipart {
		a.Upload, a.Part, a.size = v.uploadID(), at.part, at.total
	}
	return a
}

// unlock checks the customer's key of a version, and reads its checksums.
//
// Errors: as decryptSums; block.ErrCorrupt for parts that are not as they were put together.
func (v *version) unlock(b bucket.BucketID, k Key, key *ssec.Key) (err error) {
	if v.EncryptedSums != nil && v.Multipart {
		last := 0
		for _, p := range v.Parts {
			if p.Number <= last {
				return fmt.Errorf("object %s: part %d after part %d: %w", quote(k), p.Number, last,
					block.ErrCorrupt)
			}
			last = p.Number
		}
		if last == 0 || len(v.Upload) != len(UploadID{}) {
			return fmt.Errorf("object %s: no parts of an upload: %w", quote(k), block.ErrCorrupt)
		}
	}
	v.Checksums, err = decryptSums(key, v.subject(b, k), v.EncryptedSums, v.Checksums)
	if whole := len(v.Checksums) - len(v.Parts); v.EncryptedSums != nil && v.Multipart && whole > 0 {
		v.Parts = slices.Clone(v.Parts)
		for i := range v.Parts {
			v.Parts[i].Sum = v.Checksums[whole+i].Value
		}
		v.Checksums = v.Checksums[:whole]
	}
	return err
}

// hideSums takes the checksums of the parts, which would tell the content, from the parts. It returns those
// of the whole and, if there are any, one for each part behind them.
func (v version) hideSums() []Checksum {
	sums := slices.Clone(v.Checksums)
	for i := range v.Parts {
		if len(v.Checksums) > 0 {
			sums = append(sums, Checksum{Value: v.Parts[i].Sum})
		}
		v.Parts[i].Sum = ""
	}
	return sums
}

// decrypt returns the content of the block at a place, or of the payload, in place of what is stored.
//
// Errors: block.ErrCorrupt.
func (o *Object) decrypt(at place, stored []byte) ([]byte, error) {
	if o.version.EncryptedSums == nil {
		return stored, nil
	}
	content, err := o.ssec.Open(o.version.partSubject(o.bucket, o.key, at).context(at.block), stored)
	if err != nil {
		return nil, fmt.Errorf("object %s, block %d: %w: %w", quote(o.key), at.block, block.ErrCorrupt, err)
	}
	return content, nil
}

// unlockParts checks the customer's key of an upload, if one was brought, and reads the checksums of its
// parts.
//
// Errors: ErrNotEncrypted, ErrUploadKey.
func unlockParts(b bucket.BucketID, k Key, id UploadID, up uploadRow, all []attempt, key *ssec.Key) error {
	if key == nil {
		return nil
	}
	if err := up.unlock(b, k, id, key); err != nil {
		return err
	}
	for i := range all {
		a := &all[i]
		about := subject{size: a.Size,
			Ref: block.Ref{Owner: a.owner, Bucket: b, Key: string(k), Upload: id, Part: a.Number}}
		sums, err := decryptSums(key, about, a.encryptedSums, nil)
		if err != nil {
			return fmt.Errorf("part %d: %w", a.Number, err)
		}
		a.Checksums = sums
	}
	return nil
}

// overhead is how much longer each of the version's blocks, or its payload, is than the content in it.
func (v version) overhead() int64 {
	if v.EncryptedSums == nil {
		return 0
	}
	return ssec.Overhead
}

// room is how much content a block holds.
func (s *Store) room(key *ssec.Key) int64 {
	if key == nil {
		return s.blockSize
	}
	return s.blockSize - ssec.Overhead
}
