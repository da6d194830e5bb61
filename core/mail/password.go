package mail

import (
	"context"
	"encoding/base32"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// isOwnerPassword reports whether a password that was used to log in is the main password or the recovery key
// of a profile.
func (a *Account) isOwnerPassword(p *profile, password string) bool {
	a.lock.Lock()
	c := a.passwords[a.hashPassword(password)]
	a.lock.Unlock()
	owner := profile{Passwords: map[string][]byte{
		MainPassword:     p.Passwords[MainPassword],
		RecoveryPassword: p.Passwords[RecoveryPassword],
	}}
	return a.decryptRoots(&owner, c) != nil
}

// IsOwnerPassword reports whether a password that was used to log in is the main password or the recovery
// key, as opposed to a device password. It makes no request.
func (a *Account) IsOwnerPassword(password string) bool {
	a.lock.Lock()
	p := a.profile
	a.lock.Unlock()
	return a.isOwnerPassword(p, password)
}

// updateProfileAsOwner atomically modifies the profile, provided that current is then still the main password
// or the recovery key. Of two concurrent changes of the main password, only one therefore succeeds.
func (a *Account) updateProfileAsOwner(ctx context.Context, current string,
	change func(p *profile, roots []byte) error) error {
	return a.updateProfileWithRoots(ctx, func(p *profile, roots []byte) error {
		if !a.isOwnerPassword(p, current) {
			return fmt.Errorf("%w: this requires the main password or the recovery key", ErrPassword)
		}
		return change(p, roots)
	})
}

// ChangePassword replaces the main password on the user's own request. current must have been used to log in,
// and must be the main password or the recovery key. Other passwords stay valid. After an error of the store,
// either the old or the new password is valid.
//
// Errors: ErrPassword, ErrInvalid.
func (a *Account) ChangePassword(ctx context.Context, current, next string) error {
	return a.updateProfileAsOwner(ctx, current, func(p *profile, roots []byte) error {
		return a.addPassword(ctx, p, MainPassword, next, roots)
	})
}

// GeneratePassword returns a password with 100 random bits that is easy to type on a phone.
func (a *Account) GeneratePassword() string {
	t := strings.ToLower(base32.StdEncoding.EncodeToString(a.env.Secret(15)))
	return t[:5] + "-" + t[5:10] + "-" + t[10:15] + "-" + t[15:20]
}

// AddDevicePassword generates a password for a new device. current is as for ChangePassword.
//
// Errors: ErrPassword, ErrExists, ErrInvalid, ErrLimit.
func (a *Account) AddDevicePassword(ctx context.Context, current, device string) (string, error) {
	password := a.GeneratePassword()
	err := a.updateProfileAsOwner(ctx, current, func(p *profile, roots []byte) error {
		if p.Passwords[device] != nil || !isDeviceName(device) {
			return fmt.Errorf("a password named %q %w", device, ErrExists)
		}
		return a.addPassword(ctx, p, device, password, roots)
	})
	if err != nil {
		return "", err
	}
	return password, nil
}

// RevokeDevicePassword removes the password of a device, whose sessions end within about a minute. current is
// as for ChangePassword.
//
// Errors: ErrPassword, ErrInvalid.
func (a *Account) RevokeDevicePassword(ctx context.Context, current, device string) error {
	return a.updateProfileAsOwner(ctx, current, func(p *profile, _ []byte) error {
		if p.Passwords[device] == nil || !isDeviceName(device) {
			return fmt.Errorf("%w: there is no device named %q", ErrInvalid, device)
		}
		delete(p.Passwords, device)
		return nil
	})
}

func isDeviceName(name string) bool {
	return name != MainPassword && name != RecoveryPassword && !strings.HasPrefix(name, revokedPrefix)
}

// Devices returns the sorted names of the user's device passwords. It makes no request.
func (a *Account) Devices() []string {
	a.lock.Lock()
	defer a.lock.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(a.profile.Passwords)),
		func(name string) bool { return !isDeviceName(name) })
}
