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
	"granary/prod/internal/storage/refusal"
)

// featureSecretRecord allows the replicated files of ApplyChangedSecrets.
const featureSecretRecord feature.Feature = 8

// Secret is the secret that the variables, or the file that they name, declare for an access key.
type Secret struct {
	Key    identity.KeyID
	Value  string
	InFile bool
}

func (s Secret) describeSource() string {
	if s.InFile {
		return fmt.Sprintf("GRANARY_INIT_APPLY_FILE's secret for %s", s.Key)
	}
	return "GRANARY_INIT_SECRET"
}

// ListSecrets returns the declared secrets. One that cannot be read is left out, because an existing store does not
// need it.
func (r Request) ListSecrets(n Node) (all []Secret) {
	if r.Init.ApplyFile != "" {
		var err error
		if all, err = r.Manifest.ListSecrets(); err != nil {
			n.Env.Warn("cannot check all secrets in GRANARY_INIT_APPLY_FILE for changes", "err", err)
		}
	}
	id, idErr := readRequired(r.Init.KeyID)
	secret, secretErr := readRequired(r.Init.Secret)
	if idErr == nil && secretErr == nil {
		all = append(all, Secret{Key: identity.KeyID(id), Value: secret})
	}
	return all
}

// ApplyChangedSecrets gives each access key its declared secret, if that has changed since this node last saw it, as
// somebody expects who changes it after a leak. An unchanged declaration therefore undoes no rotation. The first call
// only records a hash, because the applications may still use the key's present secret.
//
// Errors: a refusal if a new secret is not valid; membership.ErrUpgradeUnfinished; those of the stores.
func ApplyChangedSecrets(ctx context.Context, n Node, secrets []Secret) error {
	for _, s := range secrets {
		if err := n.Cluster.RequireFeature(featureSecretRecord); err != nil {
			return err
		}
		name, hash := fmt.Sprintf("init-secrets/%s/%s", n.Env.Self(), s.Key), sha256.Sum256([]byte(s.Value))
		if s.InFile { // the variables may declare the same key, and only one of the two may have changed
			name += " in file"
		}
		seen, err := n.Buckets.Cluster().LocalFile(name)
		if err != nil {
			return err
		}
		if bytes.Equal(seen, hash[:]) {
			continue
		}

		// The record is written last, so that the next start repeats an interrupted change.
		if seen != nil {
			if err := replaceSecret(ctx, n, s); err != nil {
				return err
			}
		}
		if err := n.Buckets.Cluster().WriteFile(ctx, name, hash[:]); err != nil {
			return err
		}
	}
	return nil
}

// replaceSecret brings no key back that was deleted or has expired. It also keeps the overlap of a rotation whose
// result has been copied into the declaration.
func replaceSecret(ctx context.Context, n Node, s Secret) error {
	k, err := n.Identities.Key(ctx, s.Key)
	if errors.Is(err, identity.ErrNoSuchKey) || errors.Is(err, identity.ErrKeyExpired) || k.Secret == s.Value {
		return nil
	}
	if err != nil {
		return err
	}
	if err := accessapi.ValidateNewKey(accessapi.CreateKeyRequest{ID: string(s.Key), Secret: s.Value}); err != nil {
		return refusal.New(CodeRefused, fmt.Errorf("%s has changed: %w", s.describeSource(), err), "Correct it.")
	}
	n.Env.Info("replacing the changed secret of an access key", "key", string(s.Key), "source", s.describeSource())
	return n.Identities.SetSecret(ctx, s.Key, s.Value)
}

// IgnoredSecrets records the declared secrets that are not those of their access keys, because they had changed before
// ApplyChangedSecrets first saw them, or the keys were rotated. A nil *IgnoredSecrets has none.
type IgnoredSecrets struct {
	identities *identity.Store
	valid      []Secret // with the keys' secrets when the node started
}

// FindIgnoredSecrets compares the declared secrets with the store.
func FindIgnoredSecrets(secrets []Secret, identities *identity.Store) *IgnoredSecrets {
	found := &IgnoredSecrets{identities: identities}
	for _, s := range secrets {
		if k, err := identities.LocalKey(s.Key); err == nil && k.Secret != "" && k.Secret != s.Value {
			s.Value = k.Secret
			found.valid = append(found.valid, s)
		}
	}
	return found
}

// Warnings returns a warning for each key until it is rotated, disabled or deleted.
func (i *IgnoredSecrets) Warnings() (list health.Warnings) {
	if i == nil {
		return nil
	}
	for _, s := range i.valid {
		k, err := i.identities.LocalKey(s.Key)
		isRevoked := err == nil && (k.Secret != s.Value || k.Disabled)
		if !isRevoked {
			list.Add(health.Warning{
				Kind:  warning.InitSecret,
				Title: fmt.Sprintf("%s differs from the secret of the access key %s", s.describeSource(), s.Key),
				Cause: "If that was changed before the last upgrade was finished, the old secret is still valid.",
				Remedy: fmt.Sprintf("To revoke it, run `granary key rotate %s --overlap 0s`. Then declare the key's "+
					"secret there, or remove the declaration.", s.Key),
			})
		}
	}
	return list
}
