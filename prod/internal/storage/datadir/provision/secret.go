package provision

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"granary/core/api/admin/accessapi"
	"granary/core/cluster/feature"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/identity"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/refusal"
)

// featureSecretRecord allows the replicated files of ApplyChangedSecret.
const featureSecretRecord feature.Feature = 8

// ApplyChangedSecret gives the access key in the variables their secret, if that has changed since this node last saw
// it, as somebody expects who changes it after a leak. An unchanged variable therefore undoes no rotation. The first
// call only records the variable's hash, because the applications may still use the key's present secret.
//
// Errors: a refusal if the new secret is not valid; membership.ErrUpgradeUnfinished; those of the stores.
func (r Request) ApplyChangedSecret(ctx context.Context, n Node) error {
	id, secret, ok := readKey(r.Init)
	if !ok {
		return nil
	}
	if err := n.Cluster.RequireFeature(featureSecretRecord); err != nil {
		return err
	}
	name, hash := fmt.Sprintf("init-secrets/%s/%s", n.Env.Self(), id), sha256.Sum256([]byte(secret))
	seen, err := n.Buckets.Cluster().LocalFile(name)
	if err != nil {
		return err
	}
	if bytes.Equal(seen, hash[:]) {
		return nil
	}

	// The record is written last, so that the next start repeats an interrupted change.
	if seen != nil {
		if err := replaceSecret(ctx, n, id, secret); err != nil {
			return err
		}
	}
	return n.Buckets.Cluster().WriteFile(ctx, name, hash[:])
}

// replaceSecret brings no key back that was deleted or has expired. It also keeps the overlap of a rotation whose
// result has been copied into the variable.
func replaceSecret(ctx context.Context, n Node, id identity.KeyID, secret string) error {
	k, err := n.Identities.Key(ctx, id)
	if errors.Is(err, identity.ErrNoSuchKey) || errors.Is(err, identity.ErrKeyExpired) || k.Secret == secret {
		return nil
	}
	if err != nil {
		return err
	}
	if err := accessapi.ValidateNewKey(accessapi.CreateKeyRequest{ID: string(id), Secret: secret}); err != nil {
		return refusal.New(CodeRefused, fmt.Errorf("GRANARY_INIT_SECRET has changed: %w", err), "Correct the variable.")
	}
	n.Env.Info("replacing the secret of an access key, because GRANARY_INIT_SECRET has changed", "key", string(id))
	return n.Identities.SetSecret(ctx, id, secret)
}

// readKey returns the access key in the variables. Variables that cannot be read are no error, because an existing
// store does not need them.
func readKey(init config.Init) (_ identity.KeyID, secret string, ok bool) {
	id, idErr := readRequired(init.KeyID)
	secret, secretErr := readRequired(init.Secret)
	return identity.KeyID(id), secret, idErr == nil && secretErr == nil
}

// IgnoredSecret records that the secret in the variables is not that of their access key, because it had changed before
// ApplyChangedSecret first saw it, or the key was rotated. A nil *IgnoredSecret stands for no difference.
type IgnoredSecret struct {
	identities *identity.Store
	key        identity.KeyID
	valid      string // the key's secret when the node started
}

// FindIgnoredSecret compares the variables with the store.
func FindIgnoredSecret(init config.Init, identities *identity.Store) *IgnoredSecret {
	id, secret, ok := readKey(init)
	if !ok {
		return nil
	}
	k, err := identities.LocalKey(id)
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
			Cause: "If the variable was changed before the last upgrade was finished, the old secret is still valid.",
			Remedy: fmt.Sprintf("To revoke it, run `granary key rotate %s --overlap 0s`. Then set the variable "+
				"to the key's secret, or remove it.", s.key),
		})
	}
	return list
}
