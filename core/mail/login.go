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

// Names of passwords.
const (
	Main     = "main"
	Recovery = "recovery"
)

const passwordsMax = 32

// newRoot gives a profile a new root before the old ones, and only two passwords. It returns the recovery
// key.
func (u *user) newRoot(ctx context.Context, p *profile, password string, old []byte) (string, error) {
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
	if err := u.addPassword(ctx, p, Main, password, roots); err != nil {
		return "", err
	}
	return recovery, u.addPassword(ctx, p, Recovery, recovery, roots)
}

// addPassword encrypts the roots under a password.
func (u *user) addPassword(ctx context.Context, p *profile, name, password string, roots []byte) error {
	if password == "" || name == "" || len(name) > 64 || !utf8.ValidString(name) {
		return fmt.Errorf("%w: a password must not be empty, and its name has 1 to 64 bytes", ErrInvalid)
	}
	key, err := u.config.Vault.Stretch(ctx, password, p.Salt)
	if err != nil {
		return err
	}
	nonce := u.env.Secret(nonceSize)
	p.Passwords[name] = u.config.Vault.Cipher(key).Seal(slices.Clone(nonce), nonce, roots, []byte(u.name))
	if len(p.Passwords) > passwordsMax {
		return fmt.Errorf("%w: %d passwords; remove one first", ErrLimit, passwordsMax)
	}
	return nil
}

// rootsOf returns the roots if the cipher is that of a password of the profile; else nil.
func (u *user) rootsOf(p *profile, c cipher.AEAD) []byte {
	for _, name := range slices.Sorted(maps.Keys(p.Passwords)) {
		if v := p.Passwords[name]; len(v) > nonceSize && c != nil {
			roots, err := c.Open(nil, v[:nonceSize], v[nonceSize:], []byte(u.name))
			if err == nil && len(roots) >= keySize {
				return roots
			}
		}
	}
	return nil
}

// UserID returns an id that is the same for a user's address and all its aliases.
//
// Errors: ErrNoUser.
func (s *Store) UserID(ctx context.Context, address string) (string, error) {
	u, err := s.find(ctx, address)
	if noBucket(err) {
		return "", ErrNoUser
	} else if err != nil {
		return "", err
	}
	return u.name, nil
}

// Login returns the account of an address or alias. Close it. A password that has logged in is remembered
// with the account, so only its first login is slow.
//
// Errors: ErrPassword.
func (s *Store) Login(ctx context.Context, address, password string) (*Account, error) {
	u, err := s.find(ctx, address)
	var found [][]client.Item
	if err == nil { // with the keys that new mail has
		found, err = u.search(ctx, single(accountPartition, profileKey),
			client.Search{PK: keysPartition, Reverse: true, Limit: 32}, single(accountPartition, treeKey))
	}
	var p *profile
	if err == nil {
		p, err = u.setProfile(valueOf(found[0]...))
	}
	if errors.Is(err, ErrNoUser) || errors.Is(err, errRemoved) || noBucket(err) {
		// It takes as long as a wrong password, so that nobody learns which addresses exist.
		if _, err = s.config.Vault.Stretch(ctx, password, make([]byte, 16)); err == nil {
			err = ErrPassword
		}
	}
	if err != nil {
		return nil, err
	}
	a, err := u.login(ctx, p, password)
	if err != nil {
		return nil, err
	}
	a.addWrapped(found[1])
	if _, err := a.setTree(ctx, valueOf(found[2]...)); err != nil {
		a.Close()
		return nil, err
	}
	return a, nil
}

// login checks a password, and begins a session of the user's account.
func (u *user) login(ctx context.Context, p *profile, password string) (*Account, error) {
	u.lock.Lock()
	var c cipher.AEAD
	if u.account != nil {
		c = u.account.passwords[u.account.hash(password)]
	}
	u.lock.Unlock()
	if c == nil {
		key, err := u.config.Vault.Stretch(ctx, password, p.Salt)
		if err != nil {
			return nil, err
		}
		c = u.config.Vault.Cipher(key)
	}
	roots := u.rootsOf(p, c)
	if roots == nil {
		return nil, ErrPassword
	}
	if public, err := u.config.Vault.PublicKey(roots[:keySize]); err != nil {
		return nil, err
	} else if !bytes.Equal(public, p.Public) {
		return nil, fmt.Errorf("the public key of %s is %w: somebody has replaced it", p.Address, ErrDamaged)
	}
	u.lock.Lock()
	defer u.lock.Unlock()
	if u.account == nil {
		u.account = newAccount(u, p)
	}
	a := u.account
	a.passwords[a.hash(password)] = c
	a.learnRoots(roots)
	a.sessions++
	return a, nil
}

// learnRoots keeps the longest list of roots, which is the newest. The caller holds the lock.
func (a *Account) learnRoots(roots []byte) {
	if len(roots) > len(a.roots) {
		a.roots = roots
	}
}

// hash returns the keyed hash by which a password is remembered.
func (a *Account) hash(password string) string {
	h := hmac.New(sha256.New, a.hashKey)
	h.Write([]byte(password))
	return string(h.Sum(nil))
}

// Valid reports whether a password that logged in still would, without waiting. It turns false within about
// a minute after the password or the user was removed. The session should end then.
func (a *Account) Valid(password string) bool {
	a.lock.Lock()
	p, c := a.profile, a.passwords[a.hash(password)]
	a.lock.Unlock()
	return a.rootsOf(p, c) != nil
}

// refresh reads the profile, and learns a new root from it if a remembered password still holds.
func (a *Account) refresh(ctx context.Context) error {
	p, err := a.readProfile(ctx)
	if err != nil {
		return err
	}
	a.lock.Lock()
	defer a.lock.Unlock()
	for _, hash := range slices.Sorted(maps.Keys(a.passwords)) {
		a.learnRoots(a.rootsOf(p, a.passwords[hash]))
	}
	return nil
}

// changeSecrets changes the profile, with its roots. Errors: ErrPassword if they are others by now.
func (a *Account) changeSecrets(ctx context.Context, change func(p *profile, roots []byte) error) error {
	a.lock.Lock()
	roots := a.roots
	a.lock.Unlock()
	public, err := a.config.Vault.PublicKey(roots[:keySize])
	if err != nil {
		return err
	}
	return a.changeProfile(ctx, func(p *profile) error {
		if !bytes.Equal(p.Public, public) {
			return fmt.Errorf("%w: the user has a new root; log in again", ErrPassword)
		}
		return change(p, roots)
	})
}

// SetPassword adds or replaces the password with a name. An empty password removes it, unless it is the last.
//
// Errors: ErrInvalid, ErrLimit, ErrPassword.
func (a *Account) SetPassword(ctx context.Context, name, password string) error {
	return a.changeSecrets(ctx, func(p *profile, roots []byte) error {
		switch {
		case password != "":
			return a.addPassword(ctx, p, name, password, roots)
		case p.Passwords[name] == nil:
			return fmt.Errorf("%w: no password has the name %q", ErrInvalid, name)
		case len(p.Passwords) == 1:
			return fmt.Errorf("%w: without the last password nobody could read the mail", ErrInvalid)
		}
		delete(p.Passwords, name)
		return nil
	})
}

// Rekey replaces the user's root, and wraps all content keys to the new one. Only the given password is left,
// as Main. It returns a new recovery key; with an error too, if that is valid already.
//
// The profile keeps the old roots: other servers may use the old public key for a minute longer.
func (a *Account) Rekey(ctx context.Context, password string) (recovery string, err error) {
	var next *profile
	err = a.changeSecrets(ctx, func(p *profile, roots []byte) (err error) {
		recovery, err = a.newRoot(ctx, p, password, roots)
		next = p
		return err
	})
	if err != nil {
		return "", err
	}
	session, err := a.login(ctx, next, password)
	if err != nil {
		return recovery, err
	}
	defer session.Close()
	return recovery, session.rewrap(ctx, next.Public)
}

// rewrap wraps all content keys to a public key.
func (a *Account) rewrap(ctx context.Context, public []byte) error {
	found, err := a.search(ctx, client.Search{PK: keysPartition})
	if err != nil {
		return err
	}
	var list []client.Insertion
	for _, item := range found[0] {
		var id keyID
		raw, _ := hex.DecodeString(item.SortKey) // unwrap fails for another name
		copy(id[:], raw)
		secret, err := a.unwrap(id, valueOf(item))
		if err != nil {
			return err
		}
		wrapped, err := a.config.Vault.Wrap(public, id[:], secret)
		if err != nil {
			return err
		}
		list = append(list, client.Insertion{PK: keysPartition, SK: item.SortKey, Token: &item.Token,
			Value: wrapped})
	}
	return a.insertAll(ctx, list)
}
