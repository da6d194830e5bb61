package applycmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/store/identity"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/textfile"
)

// keyManifest declares an access key. Unless it supplies a secret, the node generates both the ID and the secret.
type keyManifest struct {
	CreateBuckets    bool `toml:"create_buckets"`
	EnableObjectLock bool `toml:"enable_object_lock"`

	// At most one of these is set. They are pointers, so that an empty value is an error and not a generated secret.
	Secret     *string `toml:"secret"`
	SecretEnv  *string `toml:"secret_env"`  // name of an environment variable
	SecretFile *string `toml:"secret_file"` // file name, relative to the manifest

	// These need a supplied secret.
	ID   string `toml:"id"`   // the key's name if empty
	User string `toml:"user"` // name of the user that the key acts as
}

func (k keyManifest) countSecrets() (n int) {
	for _, source := range []*string{k.Secret, k.SecretEnv, k.SecretFile} {
		if source != nil {
			n++
		}
	}
	return n
}

// planKeys plans the declared access keys that act as users, or else all the others.
func (p *applyPlan) planKeys(d applyManifest, existing []accessapi.Key, ofUsers bool) {
	for _, name := range slices.Sorted(maps.Keys(d.Keys)) {
		want := d.Keys[name]
		if (want.User != "") != ofUsers {
			continue
		}
		plan := p.planGeneratedKey
		if want.countSecrets() > 0 {
			plan = p.planSuppliedKey
		}
		if err := plan(name, want, existing); err != nil {
			p.addProblem("keys.%s: %v", name, err)
		}
	}
}

// planGeneratedKey plans a key that is identified by its name.
func (p *applyPlan) planGeneratedKey(name string, want keyManifest, existing []accessapi.Key) error {
	if want.ID != "" || want.User != "" {
		return errors.New("id and user require secret, secret_env or secret_file")
	}
	if other, isTaken := p.suppliedKeys[name]; isTaken {
		return fmt.Errorf("its name is the ID of keys.%s", other)
	}
	if id, exists := p.ids[name]; exists {
		if k, ok := findKey(existing, id); ok {
			p.comparePermissions(name, k, want)
		}
		return nil
	}

	in := accessapi.CreateKeyRequest{
		Name:             name,
		CreateBuckets:    want.CreateBuckets,
		EnableObjectLock: want.EnableObjectLock,
	}
	p.ids[name] = name
	p.addStep(func() error {
		var k accessapi.Key
		err := app.Call(p.a, admin.CreateKey, in, &k)
		p.ids[name] = k.ID
		return err
	}, "create key %s", name)
	return accessapi.ValidateNewKey(in)
}

// planSuppliedKey plans a key that is identified by its ID. It never changes an existing key, so an outdated manifest
// cannot bring back a secret that was rotated after a leak.
func (p *applyPlan) planSuppliedKey(name string, want keyManifest, existing []accessapi.Key) error {
	id := cmp.Or(want.ID, name)
	current, exists := findKey(existing, id)
	if other, isTaken := p.suppliedKeys[id]; isTaken {
		return fmt.Errorf("keys.%s has the same ID", other)
	}
	for _, reference := range []string{name, id} {
		holder, isTaken := p.ids[reference]
		isThisKey := exists && holder == id
		if isTaken && !isThisKey {
			return fmt.Errorf("%q is already the name or the ID of another key", reference)
		}
	}
	p.suppliedKeys[id] = name
	p.names[id] = name
	p.ids[name], p.ids[id] = id, id

	secret, err := p.readSecret(want)
	if err != nil {
		return err
	}
	if exists {
		p.comparePermissions(name, current, want)
		if current.User != want.User {
			p.addProblem("keys.%s: user is %q and cannot be changed", name, current.User)
		}
		return p.compareSecret(current, secret)
	}

	if want.User != "" {
		if _, ok := p.ids[string(identity.UserID(want.User))]; !ok {
			return fmt.Errorf("unknown user %q: declare it as [users.%s]", want.User, want.User)
		}
		if want.CreateBuckets || want.EnableObjectLock {
			return errors.New("the key of a user has no permissions of its own: give them to the user")
		}
	}
	in := accessapi.CreateKeyRequest{
		ID:               id,
		Secret:           secret,
		Name:             name,
		User:             want.User,
		CreateBuckets:    want.CreateBuckets,
		EnableObjectLock: want.EnableObjectLock,
		AllowShortSecret: p.allowsShortSecrets,
		ReuseName:        p.allowsGeneratedKeys,
	}
	p.newIDs["keys."+name] = id
	p.addStep(func() error { return app.Call(p.a, admin.ImportKey, in, nil) },
		"create key %s with the ID %s and the supplied secret", name, id)
	return cmp.Or(accessapi.ValidateNewKey(in), accessapi.CheckImportedKey(in))
}

func findKey(keys []accessapi.Key, id string) (accessapi.Key, bool) {
	if i := slices.IndexFunc(keys, func(k accessapi.Key) bool { return k.ID == id }); i >= 0 {
		return keys[i], true
	}
	return accessapi.Key{}, false
}

// readSecret returns the supplied secret of a key.
func (p *applyPlan) readSecret(k keyManifest) (string, error) {
	switch {
	case k.countSecrets() > 1:
		return "", errors.New("choose one of secret, secret_env and secret_file")
	case k.SecretEnv != nil:
		secret := p.a.Getenv(*k.SecretEnv)
		if secret == "" {
			return "", fmt.Errorf("secret_env: the environment variable %q is not set", *k.SecretEnv)
		}
		return secret, nil
	case k.SecretFile != nil:
		secret, err := textfile.ReadValue(p.resolvePath(*k.SecretFile))
		if err != nil {
			return "", fmt.Errorf("secret_file: %w", err)
		}
		return secret, nil
	}
	return *k.Secret, nil
}

func (p *applyPlan) comparePermissions(name string, k accessapi.Key, want keyManifest) {
	if k.CreateBuckets != want.CreateBuckets {
		p.addProblem("keys.%s: create_buckets is %v and cannot be changed", name, k.CreateBuckets)
	}
	if k.EnableObjectLock != want.EnableObjectLock {
		p.addProblem("keys.%s: enable_object_lock is %v and cannot be changed", name, k.EnableObjectLock)
	}
}

// compareSecret returns an error unless an existing key has the given secret.
func (p *applyPlan) compareSecret(k accessapi.Key, secret string) error {
	if k.Secret == "" { // listings omit it
		if err := app.Call(p.a, admin.GetKeySecret.For(k.ID), nil, &k); err != nil {
			return fmt.Errorf("compare the secret with that of the existing key: %w", err)
		}
	}
	if k.Secret != secret {
		return fmt.Errorf("the key %s exists with another secret, which stays valid: supply the one that "+
			"granary key info --show-secret prints, after granary key rotate if it must change", k.ID)
	}
	return nil
}
