package mail

import (
	"bytes"
	"context"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base32"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"granary/core/api/k2v/client"
)

// Names of the two passwords that every new user has.
const (
	MainPassword     = "main"
	RecoveryPassword = "recovery"
)

const passwordsMax = 32

// generateRootKey prepends a new root key to the old root keys and replaces all of the profile's passwords
// with the main password and a new recovery key, which it returns.
func (u *user) generateRootKey(ctx context.Context, p *profile, password string, old []byte) (string, error) {
	root := u.env.Secret(keySize)
	public, err := u.config.Vault.PublicKey(root)
	if err != nil {
		return "", err
	}
	var groups []string
	for g := range slices.Chunk([]byte(base32.StdEncoding.EncodeToString(u.env.Secret(20))), 4) {
		groups = append(groups, strings.ToLower(string(g)))
	}
	recovery, roots := strings.Join(groups, "-"), slices.Concat(root, old)
	p.Public, p.Passwords = public, map[string][]byte{}
	if err := u.addPassword(ctx, p, MainPassword, password, roots); err != nil {
		return "", err
	}
	return recovery, u.addPassword(ctx, p, RecoveryPassword, recovery, roots)
}

// addPassword stores the root keys in the profile, encrypted with a key derived from password.
func (u *user) addPassword(ctx context.Context, p *profile, name, password string, roots []byte) error {
	if password == "" || name == "" || len(name) > 64 || !utf8.ValidString(name) {
		return fmt.Errorf("%w: a password must not be empty, and its name must be 1 to 64 bytes long", ErrInvalid)
	}
	if strings.HasPrefix(name, revokedPrefix) {
		return fmt.Errorf("%w: the name of a password must not begin with %q", ErrInvalid, revokedPrefix)
	}
	key, err := u.config.Vault.DeriveKey(ctx, password, p.Salt)
	if err != nil {
		return err
	}
	nonce := u.env.Secret(nonceSize)
	p.Passwords[name] = u.config.Vault.Cipher(key).Seal(slices.Clone(nonce), nonce, roots, []byte(u.bucket.name))
	if len(p.Passwords) > passwordsMax {
		return fmt.Errorf("%w: a user can have at most %d passwords; remove one first", ErrLimit, passwordsMax)
	}
	return nil
}

// decryptRoots returns the root keys if c is the cipher of one of the profile's valid passwords, and nil
// otherwise.
func (u *user) decryptRoots(p *profile, c cipher.AEAD) []byte { return u.tryPasswords(p, c, false) }

func (u *user) tryPasswords(p *profile, c cipher.AEAD, acceptsRevoked bool) []byte {
	for _, name := range slices.Sorted(maps.Keys(p.Passwords)) {
		isAccepted := acceptsRevoked || !strings.HasPrefix(name, revokedPrefix)
		if v := p.Passwords[name]; len(v) > nonceSize && c != nil && isAccepted {
			roots, err := c.Open(nil, v[:nonceSize], v[nonceSize:], []byte(u.bucket.name))
			if err == nil && len(roots) >= keySize {
				return roots
			}
		}
	}
	return nil
}

// UserID returns an identifier that is the same for a user's primary address and all aliases.
//
// Errors: ErrNoUser.
func (s *Store) UserID(ctx context.Context, address string) (string, error) {
	u, err := s.directory.findUser(ctx, address)
	if isNoSuchBucket(err) {
		return "", ErrNoUser
	} else if err != nil {
		return "", err
	}
	return u.bucket.name, nil
}

// Login authenticates a user by address or alias and returns their account, which the caller must close. The
// key derived from an accepted password is cached in the account, so only the first login is slow.
//
// Errors: ErrPassword.
func (s *Store) Login(ctx context.Context, address, password string) (*Account, error) {
	return s.logIn(ctx, address, password, false)
}

// LoginAsOperator is like Login, but also accepts a password that a restore has revoked. It is meant for callers who
// can read the account's bucket themselves, and never for a client of a server.
func (s *Store) LoginAsOperator(ctx context.Context, address, password string) (*Account, error) {
	return s.logIn(ctx, address, password, true)
}

func (s *Store) logIn(ctx context.Context, address, password string, acceptsRevoked bool) (*Account, error) {
	u, err := s.directory.findUser(ctx, address)
	var p *profile
	var found [][]client.Item
	if err == nil { // also prefetch the newest content keys, which recent mail uses
		p, found, err = u.readProfileWith(ctx, client.Search{PK: keysPartition, Reverse: true, Limit: 32},
			itemSearch(accountPartition, treeKey))
	}
	if errors.Is(err, ErrNoUser) || errors.Is(err, errUserRemoved) || isNoSuchBucket(err) {
		// Take as long as for a wrong password, so that timing does not reveal which addresses exist.
		if _, err = s.config.Vault.DeriveKey(ctx, password, make([]byte, 16)); err == nil {
			err = ErrPassword
		}
	}
	if err != nil {
		return nil, err
	}

	a, err := u.startSession(ctx, p, password, acceptsRevoked)
	if err != nil {
		return nil, err
	}

	a.cacheWrappedKeys(found[0])
	if _, err := a.cacheTree(ctx, firstLiveValue(found[1]...)); err != nil {
		a.Close()
		return nil, err
	}
	return a, nil
}

// startSession verifies a password and starts a session on the user's account, creating the in-memory Account
// if necessary.
func (u *user) startSession(ctx context.Context, p *profile, password string, acceptsRevoked bool) (*Account, error) {
	u.lock.Lock()
	var c cipher.AEAD
	if u.account != nil {
		c = u.account.passwords[u.account.hashPassword(password)]
	}
	u.lock.Unlock()

	if c == nil {
		key, err := u.config.Vault.DeriveKey(ctx, password, p.Salt)
		if err != nil {
			return nil, err
		}
		c = u.config.Vault.Cipher(key)
	}

	roots := u.tryPasswords(p, c, acceptsRevoked)
	if roots == nil {
		return nil, ErrPassword
	}

	if public, err := u.config.Vault.PublicKey(roots[:keySize]); err != nil {
		return nil, err
	} else if !bytes.Equal(public, p.Public) {
		return nil, fmt.Errorf("the public key of %s is %w: it does not match the root key and may have been "+
			"replaced", p.Address, ErrDamaged)
	}

	u.lock.Lock()
	defer u.lock.Unlock()
	if u.account == nil {
		u.account = newAccount(u, p)
	}

	a := u.account
	a.passwords[a.hashPassword(password)] = c
	a.updateRoots(roots)
	a.sessions++
	return a, nil
}

// updateRoots adopts roots if it is longer, and therefore newer, than the current list of root keys. The
// caller must hold server.lock.
func (a *Account) updateRoots(roots []byte) {
	if len(roots) > len(a.roots) {
		a.roots = roots
	}
}

// hashPassword returns the keyed hash that indexes a password in a.passwords.
func (a *Account) hashPassword(password string) string {
	h := hmac.New(sha256.New, a.hashKey)
	h.Write([]byte(password))
	return string(h.Sum(nil))
}

// PasswordValid reports whether a password that was used to log in is still valid, without making a request.
// It becomes false within about a minute after the password or the user is removed, and the caller should
// then end the session.
func (a *Account) PasswordValid(password string) bool {
	a.lock.Lock()
	p, c := a.profile, a.passwords[a.hashPassword(password)]
	a.lock.Unlock()
	return a.decryptRoots(p, c) != nil
}

// refreshProfile rereads the profile, and picks up a new root key if a cached password can still decrypt it.
func (a *Account) refreshProfile(ctx context.Context) error {
	p, err := a.readProfile(ctx)
	if err != nil {
		return err
	}
	a.lock.Lock()
	defer a.lock.Unlock()
	for _, hash := range slices.Sorted(maps.Keys(a.passwords)) {
		a.updateRoots(a.decryptRoots(p, a.passwords[hash]))
	}
	return nil
}

// updateProfileWithRoots atomically modifies the profile, passing the account's root keys to change.
//
// Errors: ErrPassword if the root key has been rotated since the login.
func (a *Account) updateProfileWithRoots(ctx context.Context, change func(p *profile, roots []byte) error) error {
	a.lock.Lock()
	roots := a.roots
	a.lock.Unlock()
	public, err := a.config.Vault.PublicKey(roots[:keySize])
	if err != nil {
		return err
	}
	return a.updateProfile(ctx, func(p *profile) error {
		if !bytes.Equal(p.Public, public) {
			return fmt.Errorf("%w: the user's root key has been rotated; log in again", ErrPassword)
		}
		return change(p, roots)
	})
}

// SetPassword adds or replaces the named password. An empty password removes it, but the last password cannot
// be removed.
//
// Errors: ErrInvalid, ErrLimit, ErrPassword.
func (a *Account) SetPassword(ctx context.Context, name, password string) error {
	return a.updateProfileWithRoots(ctx, func(p *profile, roots []byte) error {
		switch {
		case password != "":
			return a.addPassword(ctx, p, name, password, roots)
		case p.Passwords[name] == nil:
			return fmt.Errorf("%w: there is no password named %q", ErrInvalid, name)
		case len(p.Passwords) == 1:
			return fmt.Errorf("%w: the last password cannot be removed, because the mail would become unreadable",
				ErrInvalid)
		}
		delete(p.Passwords, name)
		return nil
	})
}

// RotateRootKey rotates the user's root key and rewraps all content keys to it. The given password becomes
// MainPassword and all other passwords are revoked. It returns a new recovery key, even together with an
// error if the rotation has already taken effect.
//
// The profile retains the old root keys, because other servers may use the old public key for another minute.
func (a *Account) RotateRootKey(ctx context.Context, password string) (recovery string, err error) {
	var next *profile
	err = a.updateProfileWithRoots(ctx, func(p *profile, roots []byte) (err error) {
		recovery, err = a.generateRootKey(ctx, p, password, roots)
		next = p
		return err
	})
	if err != nil {
		return "", err
	}
	session, err := a.startSession(ctx, next, password, false)
	if err != nil {
		return recovery, err
	}
	defer session.Close()
	return recovery, session.rewrapKeys(ctx, next.Public)
}

// rewrapKeys re-encrypts all of the user's content keys to the given public key.
func (a *Account) rewrapKeys(ctx context.Context, public []byte) error {
	found, err := a.bucket.readBatch(ctx, client.Search{PK: keysPartition})
	if err != nil {
		return err
	}

	var list []client.BatchWrite
	for _, item := range found[0] {
		var id keyID
		raw, _ := hex.DecodeString(item.SortKey) // a malformed ID makes unwrapKey fail
		copy(id[:], raw)
		secret, err := a.unwrapKey(id, firstLiveValue(item))
		if err != nil {
			return err
		}
		wrapped, err := a.config.Vault.Wrap(public, id[:], secret)
		if err != nil {
			return err
		}
		list = append(list, client.BatchWrite{
			PK:    keysPartition,
			SK:    item.SortKey,
			Token: &item.Token,
			Value: wrapped,
		})
	}
	return a.bucket.insertAll(ctx, list)
}
