package object

import (
	"fmt"

	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
)

// encryptMessage encrypts message n of a scope in place. With a nil key it returns the message unchanged.
func (s *Store) encryptMessage(key *ssec.Key, a model.CipherScope, n int, message []byte) []byte {
	if key == nil {
		return message
	}
	return key.Seal(s.env.Secret(ssec.SaltSize), a.AssociatedData(n), message)
}

// blockCapacity returns the number of plaintext bytes that fit in one block, allowing for encryption
// overhead.
func (s *Store) blockCapacity(key *ssec.Key) int64 {
	if key == nil {
		return s.blockSize
	}
	return s.blockSize - ssec.Overhead
}

// decryptBlock decrypts the block at position at, or the inline payload, in place. Unencrypted content is
// returned unchanged.
//
// Errors: block.ErrCorrupt.
func (o *Object) decryptBlock(at model.BlockPosition, stored []byte) ([]byte, error) {
	if o.version.EncryptedSums == nil {
		return stored, nil
	}
	content, err := o.ssec.Open(o.version.PartScope(o.bucket, o.key, at).AssociatedData(at.Block), stored)
	if err != nil {
		return nil, fmt.Errorf("object %s, block %d: %w: %w", model.QuoteKey(o.key), at.Block, block.ErrCorrupt, err)
	}
	return content, nil
}

// decryptPartSums verifies the upload's SSE-C key, if the request provided one, and decrypts the checksums of
// its parts.
//
// Errors: ErrNotEncrypted, ErrUploadKey.
func decryptPartSums(b bucket.BucketID, k Key, id UploadID, up model.UploadRow, attempts []partAttempt,
	key *ssec.Key) error {
	if key == nil {
		return nil
	}
	if err := up.CheckSSECKey(b, k, id, key); err != nil {
		return err
	}

	for i := range attempts {
		a := &attempts[i]
		scope := model.CipherScope{
			Size: a.Size,
			Ref:  block.Ref{Owner: a.owner, Bucket: b, Key: string(k), Upload: id, Part: a.Number},
		}
		sums, err := model.DecryptChecksumList(key, scope, a.encryptedSums, nil)
		if err != nil {
			return fmt.Errorf("part %d: %w", a.Number, err)
		}
		a.Checksums = sums.Checksums
	}
	return nil
}
