package repository

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/encryption"
	"github.com/kopia/kopia/repo/format"
)

const (
	toolName = "granary"
	// keysBlob holds the format and the keys, encrypted with the passphrase. keysCopyBlob has the same bytes.
	keysBlob     = format.KopiaRepositoryBlobID
	keysCopyBlob = "granary.repository"
)

// Tests replace these to save time.
var (
	keyDerivation = format.DefaultKeyDerivationAlgorithm
	unlockKeys    = decryptKeys
)

// singleBlob is a storage in memory for one blob. For keysBlob, it thereby discards the optional kopia.blobcfg, which
// would add a step to the creation, and a file whose damage keeps the repository from opening.
type singleBlob struct {
	blob.Storage
	id   blob.ID
	data []byte
}

// GetBlob implements blob.Storage.
func (s *singleBlob) GetBlob(_ context.Context, id blob.ID, _, _ int64, out blob.OutputBuffer) error {
	if id != s.id || s.data == nil {
		return blob.ErrBlobNotFound
	}
	_, err := out.Write(s.data)
	return err
}

// PutBlob implements blob.Storage.
func (s *singleBlob) PutBlob(_ context.Context, id blob.ID, data blob.Bytes, _ blob.PutOptions) (err error) {
	if id == s.id {
		s.data, err = io.ReadAll(data.Reader())
	}
	return err
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}

// generateKeys returns the content of keysBlob for a new repository.
func generateKeys(ctx context.Context, passphrase string) ([]byte, error) {
	config := &format.RepositoryConfig{
		ContentFormat: format.ContentFormat{
			Hash:       "BLAKE3-256-128",
			Encryption: encryption.DefaultAlgorithm,
			HMACSecret: randomBytes(32),
			MasterKey:  randomBytes(32),
			MutableParameters: format.MutableParameters{
				Version:      format.FormatVersion3,
				MaxPackSize:  20 << 20,
				IndexVersion: content.DefaultIndexVersion,
			},
		},
		// Half of Kopia's default, because each concurrent transfer buffers a chunk.
		ObjectFormat: format.ObjectFormat{Splitter: "DYNAMIC-2M-BUZHASH"},
	}
	if err := config.ResolveFormatVersion(); err != nil {
		return nil, err
	}
	s := singleBlob{id: keysBlob}
	header := &format.KopiaRepositoryJSON{Tool: toolName, KeyDerivationAlgorithm: keyDerivation}
	err := format.Initialize(ctx, &s, header, config, format.BlobStorageConfiguration{}, passphrase)
	return s.data, err
}

func decryptKeys(ctx context.Context, data []byte, passphrase string) (*format.Manager, error) {
	header, err := format.ParseKopiaRepositoryJSON(data)
	if err != nil || header == nil {
		return nil, fmt.Errorf("%w: %s is malformed", ErrDamaged, keysBlob)
	}
	if header.Tool != toolName {
		return nil, fmt.Errorf("%w: it has a Kopia repository of another program", ErrNotEmpty)
	}
	s := &singleBlob{id: keysBlob, data: data}
	keys, err := format.NewManager(ctx, s, "", format.DefaultRepositoryBlobCacheDuration,
		passphrase, time.Now)
	if errors.Is(err, format.ErrInvalidPassword) {
		return nil, ErrPassphrase
	}
	return keys, err
}

// createKeys initializes an empty destination in one durable step.
func (r *Repository) createKeys(ctx context.Context, passphrase string) error {
	if passphrase == "" {
		return errors.New("the passphrase is empty")
	}
	empty, err := r.storage.backend.isEmpty(ctx)
	if err != nil {
		return err
	}
	if !empty {
		return ErrNotEmpty
	}
	data, err := generateKeys(ctx, passphrase)
	if err != nil {
		return err
	}
	return r.storage.writeBlob(ctx, keysBlob, data)
}

// loadKeys decrypts either copy of the keys, and repairs the other.
func (r *Repository) loadKeys(ctx context.Context, passphrase string) error {
	var failure error
	for _, id := range []blob.ID{keysBlob, keysCopyBlob} {
		data, err := r.storage.readBlob(ctx, id)
		if err == nil {
			r.keys, err = unlockKeys(ctx, data, passphrase)
		}
		if err != nil {
			err = ignoreNotFound(err)
			if err != nil && errors.Is(failure, ErrPassphrase) && !errors.Is(err, ErrPassphrase) {
				err = fmt.Errorf("%w, or %w", failure, err) // the caller may have another passphrase to try
			}
			failure = cmp.Or(err, failure)
			continue
		}
		r.keysData, r.password = data, passphrase
		if b, ok := r.storage.backend.(*bucket); ok && !r.storage.readOnly { // an endpoint can have several names
			if err := b.addLock(r.ID()); err != nil {
				return err
			}
		}
		if err := r.storage.refreshIndexListing(ctx); err != nil {
			return err
		}
		r.repairFile(ctx, keysBlob, data)
		r.repairFile(ctx, keysCopyBlob, data)
		if d, ok := r.storage.backend.(*directory); ok && !d.isDownload {
			r.repairFile(ctx, layoutFile, d.description)
		}
		return nil
	}
	return cmp.Or(failure, ErrNoRepository)
}

// ChangePassphrase encrypts the keys with another passphrase. The keys themselves stay the same, so whoever has the
// old passphrase and an old copy of them can still read everything. It is not safe for concurrent use.
//
// After an error or an interruption, either passphrase may be the one that opens the backup, for granary as for the
// kopia program. Opening it with one that works, and repeating the call, completes the change.
func (r *Repository) ChangePassphrase(ctx context.Context, passphrase string) error {
	if r.repairErr != nil { // one copy of the keys must be intact while the other is written
		return r.repairErr
	}
	changed := &singleBlob{id: keysBlob, data: r.keysData}
	keys, err := format.NewManager(ctx, changed, "", format.DefaultRepositoryBlobCacheDuration, r.password, time.Now)
	if err != nil {
		return err
	}
	if err := keys.ChangePassword(ctx, passphrase); err != nil {
		return err
	}

	// The kopia program may have added this optional file, and fails unless it has the same passphrase as keysBlob.
	if _, err = r.storage.blobSize(ctx, format.KopiaBlobCfgBlobID); err == nil {
		err = r.storage.removeBlob(ctx, format.KopiaBlobCfgBlobID)
	}
	if err := ignoreNotFound(err); err != nil {
		return err
	}

	// keysBlob comes first, because repairFile takes it for the newer one. The copy is replaced only after that has
	// been read back and decrypted.
	for _, id := range []blob.ID{keysBlob, keysCopyBlob} {
		if err := r.storage.writeBlob(ctx, id, changed.data); err != nil {
			return err
		}
		stored, err := r.storage.readBlob(ctx, id)
		if err == nil {
			_, err = unlockKeys(ctx, stored, passphrase)
		}
		if err != nil {
			return fmt.Errorf("read back %s: %w", id, err)
		}
	}
	return nil
}

// repairFile rewrites a file unless it has the given content, or holds the keys under a newer passphrase.
func (r *Repository) repairFile(ctx context.Context, id blob.ID, want []byte) {
	got, err := r.storage.readBlob(ctx, id)
	if isFault(err) {
		if !r.isReachable(ctx) {
			r.noteRepair(err)
			return
		}
		got, _ = r.storage.readBlob(ctx, id) // a second failure counts as damage
	}

	switch isChanged := isReencrypted(got, want); {
	case bytes.Equal(got, want):
		return
	case isChanged && id == keysBlob: // by Kopia, which does not know of the copy, or by an interrupted command
		r.warnf("the passphrase of the backup was changed; the old one stops working once granary has used the new one")
		return
	case !isChanged && len(r.storage.listIndex(ctx, indexPrefix)) > 0: // without an index, this completes the creation
		r.noteBadCopy(id)
	}
	r.noteRepair(r.storage.writeBlob(ctx, id, want))
}

// isReencrypted reports whether a and b are separate encryptions of one repository's keys. Those differ both in the
// nonce at their start and in the tag at their end, which damage hardly achieves in a file that remains well-formed.
func isReencrypted(a, b []byte) bool {
	const nonceBytes, tagBytes = 12, 16
	var x, y format.KopiaRepositoryJSON
	if json.Unmarshal(a, &x) != nil || json.Unmarshal(b, &y) != nil || !bytes.Equal(x.UniqueID, y.UniqueID) {
		return false
	}
	a, b = x.EncryptedFormatBytes, y.EncryptedFormatBytes
	return min(len(a), len(b)) > nonceBytes+tagBytes &&
		!bytes.HasPrefix(a, b[:nonceBytes]) && !bytes.HasSuffix(a, b[len(b)-tagBytes:])
}
