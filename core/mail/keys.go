package mail

import (
	"bytes"
	"context"
	"crypto/cipher"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/klauspost/compress/zstd"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
	"granary/core/rt"
)

// Vault provides the cryptographic primitives of the mail store. The production implementation is in
// prod/internal/mail. Implementations must be safe for concurrent use.
type Vault interface {
	// PublicKey derives the public key from a user's 32-byte secret root key.
	PublicKey(root []byte) ([]byte, error)
	// Wrap encrypts key to a public key. The same info must be passed to Unwrap.
	Wrap(public, info, key []byte) ([]byte, error)
	// Unwrap decrypts a key that Wrap encrypted to the public key of root.
	Unwrap(root, info, wrapped []byte) ([]byte, error)
	// DeriveKey derives a 32-byte key from a password with a deliberately slow function. Calls may be queued,
	// and fail if the queue is full.
	DeriveKey(ctx context.Context, password string, salt []byte) ([]byte, error)
	// Cipher returns an AEAD with 12-byte nonces for a 32-byte key.
	Cipher(key []byte) cipher.AEAD
}

const (
	keysPartition = "keys"
	keySize       = 32
	nonceSize     = 12
	// plaintextMax limits the decompressed size of a value. It accommodates a checkpoint of several million
	// messages.
	plaintextMax = 256 << 20
)

// keyID identifies a content key. IDs sort by creation time.
type keyID [16]byte

func (id keyID) String() string { return hex.EncodeToString(id[:]) }

// newID returns a time-ordered unique ID: 6 bytes of Unix milliseconds followed by 10 random bytes.
func (s *server) newID() (id [16]byte) {
	binary.BigEndian.PutUint64(id[:], uint64(s.env.Wall().UnixMilli())<<16)
	copy(id[6:], s.env.Secret(10))
	return id
}

// contentKey is the symmetric key that one server uses for one day to encrypt one user's data.
type contentKey struct {
	id      keyID
	cipher  cipher.AEAD
	public  []byte // the public key that it is wrapped to
	wrapped []byte // as stored
	expiry  time.Duration
}

// currentContentKey returns this server's content key for the user, creating a new key when necessary. A new
// key is stored in K2V before it is used.
func (u *user) currentContentKey(ctx context.Context) (*contentKey, error) {
	p, err := u.recentProfile(ctx) // after an outage, the bucket may have been restored without the current key
	if err != nil {
		return nil, err
	}

	public := p.Public
	if err := u.keyMutex.Lock(ctx); err != nil {
		return nil, err
	}
	defer u.keyMutex.Unlock()

	if public == nil {
		return nil, errUserRemoved
	}
	if k := u.ownKey; k != nil && u.env.Now() < k.expiry && bytes.Equal(k.public, public) {
		return k, nil
	}

	secret := u.env.Secret(keySize)
	k := &contentKey{
		id:     u.newID(),
		cipher: u.config.Vault.Cipher(secret),
		public: public,
		expiry: u.env.Now() + userIdle,
	}
	k.wrapped, err = u.config.Vault.Wrap(public, k.id[:], secret)
	if err == nil {
		_, err = u.bucket.insertItem(ctx, keysPartition, k.id.String(), "", k.wrapped)
	}
	if err != nil {
		return nil, fmt.Errorf("store content key: %w", err)
	}

	u.lock.Lock()
	u.ownKey = k
	if u.account != nil {
		u.account.ciphers[k.id] = k.cipher
	}
	u.lock.Unlock()
	return k, nil
}

// handleLostKey reacts to a store that lacks this server's content key, and whose profile is p. A recovery has then
// lost acknowledged writes, so nothing that the server has cached can be trusted. It always returns an error.
func (u *user) handleLostKey(ctx context.Context, k *contentKey, p *profile) error {
	u.lock.Lock()
	u.profileExpiry = 0 // every write now checks the key first
	u.lock.Unlock()

	// The server may have used the key since the recovery, and has the only copy, so it retires only once that is
	// stored. It never wraps it to another public key, because whoever can replace that key could then read
	// earlier mail.
	if bytes.Equal(k.public, p.Public) {
		if _, err := u.bucket.insertItem(ctx, keysPartition, k.id.String(), "", k.wrapped); err != nil {
			return fmt.Errorf("store the lost content key %v again: %w", k.id, err)
		}
	}

	u.lock.Lock()
	defer u.lock.Unlock()
	u.retire()
	return errRetired
}

// encryptBytes compresses and encrypts plain. The storage location is authenticated as associated data, so
// stored values cannot be swapped. The result consists of the key ID, the nonce and the ciphertext.
func (u *user) encryptBytes(ctx context.Context, location string, plain []byte) ([]byte, error) {
	k, err := u.currentContentKey(ctx)
	if err != nil {
		return nil, err
	}
	nonce := u.env.Secret(nonceSize)
	return k.cipher.Seal(slices.Concat(k.id[:], nonce), nonce, u.coders.compress(plain), []byte(location)), nil
}

// encryptValue encodes v with the codec and encrypts it with encryptBytes.
func (u *user) encryptValue(ctx context.Context, location string, v any) ([]byte, error) {
	plain, err := codec.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return u.encryptBytes(ctx, location, plain)
}

// decryptBytes decrypts the output of encryptBytes. Before opening many values, call fetchContentKeys to batch the key
// reads. Errors: ErrDamaged.
func (a *Account) decryptBytes(ctx context.Context, location string, sealed []byte) ([]byte, error) {
	const head = len(keyID{}) + nonceSize
	if len(sealed) < head {
		return nil, fmt.Errorf("%s is %w: %d bytes", location, ErrDamaged, len(sealed))
	}
	c, err := a.cipherOf(ctx, keyID(sealed))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", location, err)
	}
	return a.coders.decryptAndDecompress(c, location, sealed[head-nonceSize:head], sealed[head:], &plainBuffers{})
}

// decryptValue decrypts and decodes the output of encryptValue into v.
func (a *Account) decryptValue(ctx context.Context, location string, sealed []byte, v any) error {
	plain, err := a.decryptBytes(ctx, location, sealed)
	if err != nil {
		return err
	}
	return decodeValue(location, plain, v)
}

// decodeValue decodes the plaintext returned by decryptBytes into v. The plaintext is authenticated, so a
// failure is not damage. Errors: ErrUnsupported.
func decodeValue(location string, plain []byte, v any) error {
	if err := codec.Unmarshal(plain, v); err != nil {
		return fmt.Errorf("%s is %w: %w", location, ErrUnsupported, err)
	}
	return nil
}

// plainBuffers holds the memory of decryptAndDecompress, which the chunks of a message share.
type plainBuffers struct{ packed, plain []byte }

// decryptAndDecompress returns the plaintext of a value stored at location, which is valid until the buffers are used
// again. Errors: ErrDamaged.
func (p coderPool) decryptAndDecompress(c cipher.AEAD, location string, nonce, ciphertext []byte, b *plainBuffers) (
	_ []byte, err error) {
	b.packed, err = c.Open(b.packed[:0], nonce, ciphertext, []byte(location))
	if err == nil {
		b.plain, err = p.appendDecompressed(b.plain[:0], b.packed)
	}
	if err != nil {
		return nil, fmt.Errorf("%s is %w: %w", location, ErrDamaged, err)
	}
	return b.plain, nil
}

// fetchContentKeys reads, in one round trip, the content keys of the sealed values that are not cached yet.
func (a *Account) fetchContentKeys(ctx context.Context, values ...[]byte) error {
	var searches []client.Search
	asked := map[keyID]bool{}
	a.lock.Lock()
	for _, v := range values {
		if len(v) < len(keyID{}) || a.isSaved() {
			continue
		}
		if id := keyID(v); !asked[id] && a.ciphers[id] == nil && a.wrappedKeys[id.String()] == nil {
			asked[id], searches = true, append(searches, itemSearch(keysPartition, id.String()))
		}
	}
	a.lock.Unlock()

	for part := range slices.Chunk(searches, a.env.BatchLimit("mail: keys per request", 1000)) {
		found, err := a.bucket.readBatch(ctx, part...)
		if err != nil {
			return err
		}
		a.cacheWrappedKeys(slices.Concat(found...))
	}
	return nil
}

func (a *Account) cacheWrappedKeys(keys []client.Item) {
	a.lock.Lock()
	defer a.lock.Unlock()
	for _, item := range keys {
		a.wrappedKeys[item.SortKey] = firstLiveValue(item)
	}
}

// cipherOf returns the cipher for a content key, fetching and unwrapping the key on first use.
func (a *Account) cipherOf(ctx context.Context, id keyID) (cipher.AEAD, error) {
	if err := a.fetchContentKeys(ctx, id[:]); err != nil {
		return nil, err
	}
	a.lock.Lock()
	c, wrapped := a.ciphers[id], a.wrappedKeys[id.String()]
	a.lock.Unlock()

	if c != nil {
		return c, nil
	}
	secret, err := a.unwrapKey(id, wrapped)
	if err != nil && wrapped != nil && !a.isSaved() { // another server may have rotated the root key
		if err := a.refreshProfile(ctx); err != nil {
			return nil, err
		}
		secret, err = a.unwrapKey(id, wrapped)
	}
	if err != nil {
		return nil, err
	}

	c = a.config.Vault.Cipher(secret)
	a.lock.Lock()
	a.ciphers[id] = c
	delete(a.wrappedKeys, id.String())
	a.lock.Unlock()
	return c, nil
}

// unwrapKey decrypts a content key, trying each of the user's root keys. Errors: ErrDamaged.
func (a *Account) unwrapKey(id keyID, wrapped []byte) ([]byte, error) {
	a.lock.Lock()
	roots := a.roots
	a.lock.Unlock()
	for root := range slices.Chunk(roots, keySize) {
		if secret, err := a.config.Vault.Unwrap(root, id[:], wrapped); err == nil && len(secret) == keySize {
			return secret, nil
		}
	}
	return nil, fmt.Errorf("content key %v is missing or %w", id, ErrDamaged)
}

// isSaved reports whether the account belongs to a savedAccount, and so has no keys but those of its snapshot.
func (a *Account) isSaved() bool { return a.bucket == nil }

// zstdCoder holds a zstd encoder and decoder, which are pooled because they are expensive to allocate. Each
// is created on first use.
type zstdCoder struct {
	encoder *zstd.Encoder
	decoder *zstd.Decoder
}

// coderPool compresses and decompresses stored values. It is safe for concurrent use.
type coderPool struct {
	pool    rt.Pool // of *zstdCoder
	buffers rt.Pool // of *plainBuffers
}

// Format tags, stored in the first byte of the output of compress.
const (
	uncompressed = iota
	compressed
)

func (p coderPool) compress(plain []byte) []byte { return p.appendCompressed(nil, plain) }

func (p coderPool) appendCompressed(dst, plain []byte) []byte {
	if len(plain) < 128 {
		return append(append(dst, uncompressed), plain...)
	}
	c := rt.Reuse[zstdCoder](p.pool)
	defer p.pool.Put(c)
	if c.encoder == nil { // cannot fail with these constant options
		c.encoder, _ = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false),
			zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(chunkSize),
			zstd.WithAllLitEntropyCompression(true)) // base64 has no repeated strings, but uses only 6 bits per byte
	}
	return c.encoder.EncodeAll(plain, append(slices.Grow(dst, len(plain)/2), compressed))
}

func (p coderPool) appendDecompressed(dst, packed []byte) ([]byte, error) {
	if len(packed) == 0 || packed[0] > compressed {
		return nil, errors.New("unknown compression format")
	} else if packed[0] == uncompressed {
		return append(dst, packed[1:]...), nil
	}
	c := rt.Reuse[zstdCoder](p.pool)
	defer p.pool.Put(c)
	if c.decoder == nil {
		c.decoder, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1),
			zstd.WithDecoderMaxMemory(plaintextMax))
	}
	return c.decoder.DecodeAll(packed[1:], dst)
}
