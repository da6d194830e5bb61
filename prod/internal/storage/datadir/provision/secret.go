package provision

import (
	"fmt"

	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/identity"
	"granary/prod/internal/config"
)

// IgnoredSecret records that the secret in the variables is not that of their access key. Somebody who changes the
// variable after a leak would otherwise assume that the old secret no longer works. A nil *IgnoredSecret stands for
// no difference.
type IgnoredSecret struct {
	identities *identity.Store
	key        identity.KeyID
	valid      string // the key's secret when the node started
}

// FindIgnoredSecret compares the variables with the store. Variables that cannot be read are no error, because an
// existing store does not need them.
func FindIgnoredSecret(init config.Init, identities *identity.Store) *IgnoredSecret {
	id, idErr := readRequired(init.KeyID)
	secret, secretErr := readRequired(init.Secret)
	if !init.Requested || idErr != nil || secretErr != nil {
		return nil
	}
	k, err := identities.LocalKey(identity.KeyID(id))
	if err != nil || k.Secret == "" || k.Secret == secret {
		return nil
	}
	return &IgnoredSecret{identities: identities, key: k.ID, valid: k.Secret}
}

// Warnings returns a warning until the key is rotated, disabled or deleted.
func (s *IgnoredSecret) Warnings() (list health.Warnings) {
	if s == nil {
		return nil
	}
	k, err := s.identities.LocalKey(s.key)
	isRevoked := err == nil && (k.Secret != s.valid || k.Disabled)
	if !isRevoked {
		list.Add(health.Warning{
			Kind:  warning.InitSecret,
			Title: fmt.Sprintf("GRANARY_INIT_SECRET differs from the secret of the access key %s", s.key),
			Cause: "The variable has no effect on an existing store, so the key's old secret is still valid.",
			Remedy: fmt.Sprintf("To revoke it, run `granary key rotate %s --overlap 0s`. Then set the variable "+
				"to the key's secret, or remove %s.", s.key, config.InitVariable),
		})
	}
	return list
}
