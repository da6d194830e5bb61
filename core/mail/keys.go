package mail

import (
	"bytes"
	"context"
	"crypto/cipher"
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

// Vault is the cryptography of mail. prod/mail has the real one. Safe for concurrent use.
type Vault interface {
	// PublicKey returns the public key that follows from a user's root, 32 secret bytes.
	PublicKey(root []byte) ([]byte, error)
	// Wrap encrypts a key to a public key. Unwrap needs the same info.
	Wrap(public, info, key []byte) ([]byte, error)
	// Unwrap decrypts what Wrap made for the public key of a root.
	Unwrap(root, info, wrapped []byte) ([]byte, error)
	// Stretch makes a key of 32 bytes from a password, slowly. It may wait, and fails if too many wait.
	Stretch(ctx context.Context, password string, salt []byte) ([]byte, error)
	// Cipher returns the cipher of a key of 32 bytes. Its nonces have 12 bytes.
	Cipher(key []byte) cipher.AEAD
}

const (
	keysPartition = "keys"
	keySize       = 32
	nonceSize     = 12
	// plainMax bounds a value when it is decompressed: a checkpoint of several million messages.
	plainMax = 256 << 20
)

// keyID names a content key. The ids of newer keys are greater.
type keyID [16]byte

func (id keyID) String() string { return hex.EncodeToString(id[:]) }

// newID returns 16 bytes: the time in milliseconds, then random.
func (s *server) newID() (id [16]byte) {
	ms := s.env.Wall().UnixMilli()
	for i := range 6 {
		id[i] = byte(ms >> (40 - 8*i))
	}
	copy(id[6:], s.env.Secret(10))
	return id
}

// contentKey encrypts what one server writes for one user on one day.
type contentKey struct {
	id     keyID
	cipher cipher.AEAD
	public []byte // to which it is wrapped
	until  time.Duration
}

// writeKey returns the server's content key. A new one is stored before it encrypts anything.
func (u *user) writeKey(ctx context.Context) (*contentKey, error) {
	u.lock.Lock()
	public := u.profile.Public
	u.lock.Unlock()
	if err := u.keyMutex.Lock(ctx); err != nil {
		return nil, err
	}
	defer u.keyMutex.Unlock()
	if k := u.ownKey; public == nil {
		return nil, errRemoved
	} else if k != nil && u.env.Now() < k.until && bytes.Equal(k.public, public) {
		return k, nil
	}
	secret := u.env.Secret(keySize)
	k := &contentKey{u.newID(), u.config.Vault.Cipher(secret), public, u.env.Now() + userIdle}
	wrapped, err := u.config.Vault.Wrap(public, k.id[:], secret)
	if err == nil {
		_, err = u.insert(ctx, keysPartition, k.id.String(), "", wrapped)
	}
	if err != nil {
		return nil, fmt.Errorf("store a content key: %w", err)
	}
	u.lock.Lock()
	if u.ownKey = k; u.account != nil {
		u.account.ciphers[k.id] = k.cipher
	}
	u.lock.Unlock()
	return k, nil
}

// seal compresses and encrypts bytes. They can only be opened at the same place, so nobody can exchange two
// values. The result is the id of the key, a nonce, and the ciphertext.
func (u *user) seal(ctx context.Context, place string, plain []byte) ([]byte, error) {
	k, err := u.writeKey(ctx)
	if err != nil {
		return nil, err
	}
	nonce := u.env.Secret(nonceSize)
	return k.cipher.Seal(slices.Concat(k.id[:], nonce), nonce, u.compress(plain), []byte(place)), nil
}

// sealValue is seal for a value of the codec.
func (u *user) sealValue(ctx context.Context, place string, v any) ([]byte, error) {
	plain, err := codec.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return u.seal(ctx, place, plain)
}

// open reverses seal. For many values, call fetchKeys first. Errors: ErrDamaged.
func (a *Account) open(ctx context.Context, place string, sealed []byte) ([]byte, error) {
	const head = len(keyID{}) + nonceSize
	if len(sealed) < head {
		return nil, fmt.Errorf("%s is %w: %d bytes", place, ErrDamaged, len(sealed))
	}
	c, err := a.cipherOf(ctx, keyID(sealed))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", place, err)
	}
	return a.decrypt(c, place, sealed[head-nonceSize:head], sealed[head:])
}

// openValue reverses sealValue.
func (a *Account) openValue(ctx context.Context, place string, sealed []byte, v any) error {
	plain, err := a.open(ctx, place, sealed)
	if err != nil {
		return err
	}
	return decode(place, plain, v)
}

// decode decodes what open has returned. Errors: ErrDamaged.
func decode(place string, plain []byte, v any) error {
	if err := codec.Unmarshal(plain, v); err != nil {
		return fmt.Errorf("%s is %w: %w", place, ErrDamaged, err)
	}
	return nil
}

// decrypt decrypts and decompresses. Errors: ErrDamaged.
func (s *server) decrypt(c cipher.AEAD, place string, nonce, ciphertext []byte) ([]byte, error) {
	plain, err := c.Open(nil, nonce, ciphertext, []byte(place))
	if err == nil {
		plain, err = s.decompress(plain)
	}
	if err != nil {
		return nil, fmt.Errorf("%s is %w: %w", place, ErrDamaged, err)
	}
	return plain, nil
}

// fetchKeys reads the content keys of sealed values that the account lacks, in one round trip.
func (a *Account) fetchKeys(ctx context.Context, values ...[]byte) error {
	var searches []client.Search
	asked := map[keyID]bool{}
	a.lock.Lock()
	for _, v := range values {
		if len(v) < len(keyID{}) {
			continue
		}
		if id := keyID(v); !asked[id] && a.ciphers[id] == nil && a.wrapped[id.String()] == nil {
			asked[id], searches = true, append(searches, single(keysPartition, id.String()))
		}
	}
	a.lock.Unlock()
	for part := range slices.Chunk(searches, 1000) {
		found, err := a.search(ctx, part...)
		if err != nil {
			return err
		}
		a.addWrapped(slices.Concat(found...))
	}
	return nil
}

func (a *Account) addWrapped(keys []client.Item) {
	a.lock.Lock()
	defer a.lock.Unlock()
	for _, item := range keys {
		a.wrapped[item.SortKey] = valueOf(item)
	}
}

// cipherOf returns the cipher of a content key.
func (a *Account) cipherOf(ctx context.Context, id keyID) (cipher.AEAD, error) {
	if err := a.fetchKeys(ctx, id[:]); err != nil {
		return nil, err
	}
	a.lock.Lock()
	c, wrapped := a.ciphers[id], a.wrapped[id.String()]
	a.lock.Unlock()
	if c != nil {
		return c, nil
	}
	secret, err := a.unwrap(id, wrapped)
	if err != nil && wrapped != nil { // another server may have made a new root
		if err := a.refresh(ctx); err != nil {
			return nil, err
		}
		secret, err = a.unwrap(id, wrapped)
	}
	if err != nil {
		return nil, err
	}
	c = a.config.Vault.Cipher(secret)
	a.lock.Lock()
	a.ciphers[id] = c
	delete(a.wrapped, id.String())
	a.lock.Unlock()
	return c, nil
}

// unwrap decrypts a content key with any of the user's roots. Errors: ErrDamaged.
func (a *Account) unwrap(id keyID, wrapped []byte) ([]byte, error) {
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

// coder is the memory of zstd, which is worth reusing. Each half is made when it is first needed.
type coder struct {
	encoder *zstd.Encoder
	decoder *zstd.Decoder
}

// The first byte of what compress returns.
const (
	uncompressed = iota
	compressed
)

func (s *server) compress(plain []byte) []byte {
	if len(plain) < 128 {
		return append([]byte{uncompressed}, plain...)
	}
	c := rt.Reuse[coder](s.coders)
	defer s.coders.Put(c)
	if c.encoder == nil { // fixed options do not fail
		c.encoder, _ = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false),
			zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(chunkSize))
	}
	return c.encoder.EncodeAll(plain, append(make([]byte, 0, len(plain)/2), compressed))
}

func (s *server) decompress(packed []byte) ([]byte, error) {
	if len(packed) == 0 || packed[0] > compressed {
		return nil, errors.New("unknown compression")
	} else if packed[0] == uncompressed {
		return packed[1:], nil
	}
	c := rt.Reuse[coder](s.coders)
	defer s.coders.Put(c)
	if c.decoder == nil {
		c.decoder, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1),
			zstd.WithDecoderMaxMemory(plainMax))
	}
	return c.decoder.DecodeAll(packed[1:], nil)
}
