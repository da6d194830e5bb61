package applycmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/route"
	"granary/core/service/diagnosis"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/bucketcmd"
	"granary/prod/internal/config"
	"granary/prod/textfile"
)

// Apply is the command granary apply.
type Apply struct {
	File string `short:"f" required:"" placeholder:"FILE" help:"TOML file of keys, buckets, settings and permissions."`
	Yes  bool   `help:"Apply the changes instead of only listing them."`

	Wait time.Duration `placeholder:"DURATION" help:"Wait this long for the node to become ready."`

	AllowShortSecret bool `help:"Accept new secrets of 8 to 15 characters, for a move from MinIO."`
}

// planOptions holds the confirmations for the new keys of a plan; see accessapi.CheckImportedKey.
type planOptions struct{ allowsShortSecrets, allowsGeneratedKeys bool }

// applyManifest is the TOML file of granary apply. It declares access keys, identities, shared webhooks, buckets, their
// settings and the permissions on them. Those that it does not mention are left unchanged.
type applyManifest struct {
	Keys     map[string]keyManifest      `toml:"keys"`
	Webhooks map[string]webhookManifest  `toml:"webhooks"`
	Users    map[string]identityManifest `toml:"users"`
	Groups   map[string]identityManifest `toml:"groups"`
	Roles    map[string]identityManifest `toml:"roles"`
	Buckets  map[string]bucketManifest   `toml:"buckets"`
}

// Run lists the changes needed to match the manifest, and applies them if --yes is set.
func (apply Apply) Run(a *app.App) error {
	server, err := a.NewAdminClient()
	if err != nil {
		return err
	}
	if err := a.AwaitReady(server, apply.Wait); err != nil {
		return err
	}
	p, err := planFile(a, apply.File, planOptions{allowsShortSecrets: apply.AllowShortSecret})
	if err != nil {
		return err
	}
	return p.executeAndPrint(apply)
}

// planFile reads a manifest and the cluster's state, and returns a plan that has no problems.
func planFile(a *app.App, file string, o planOptions) (*applyPlan, error) {
	d, err := readManifest(file)
	if err != nil {
		return nil, app.ConfigError(err)
	}
	state, err := readState(a, stateQuery{identities: d.mentionsIdentities(), webhooks: len(d.Webhooks) > 0})
	if err != nil {
		return nil, err
	}
	p := newPlan(a, file, d, state, o)
	if err := p.refuseDeletedNames(); err != nil {
		return nil, err
	}
	if err := p.joinProblems(); err != nil {
		return nil, app.ConfigError(err)
	}
	return p, nil
}

// refuseDeletedNames adds a problem for each new key, user, group or role whose name has been deleted. The node would
// refuse it too, but only after the earlier steps, and the list of changes would not show that.
func (p *applyPlan) refuseDeletedNames() error {
	for _, section := range slices.Sorted(maps.Keys(p.newIDs)) {
		id := identity.KeyID(p.newIDs[section])
		var reuse accessapi.NameReuse
		if err := app.Call(p.a, admin.GetNameReuse.For(string(id)), nil, &reuse); err != nil {
			return fmt.Errorf("check whether %s has been deleted: %w", id.Describe(), err)
		}
		if reuse.Deleted {
			p.addProblem("%s: the name %s has been deleted, which may have revoked its access: remove it from the "+
				"file, replace it, or bring it back with %s", section, id.Name(), accessapi.ReuseCommand(id))
		}
	}
	return nil
}

// clusterState holds the parts of a cluster that a manifest can declare.
type clusterState struct {
	keys       []accessapi.Key
	buckets    []bucketapi.Bucket
	identities []peopleapi.Identity
	webhooks   []bucketapi.Webhook
}

// stateQuery selects the optional parts of a clusterState.
type stateQuery struct{ identities, webhooks bool }

func readState(a *app.App, q stateQuery) (s clusterState, err error) {
	err = app.Call(a, admin.ListKeys.AfterCatchUp(), nil, &s.keys)
	if err == nil {
		err = app.Call(a, admin.ListBuckets.AfterCatchUp(), nil, &s.buckets)
	}
	if err == nil && q.identities {
		err = app.Call(a, admin.ListIdentities.AfterCatchUp(), peopleapi.IdentityQuery{}, &s.identities)
	}
	if err == nil && q.webhooks {
		err = app.Call(a, admin.ListWebhooks.AfterCatchUp(), nil, &s.webhooks)
	}
	return s, err
}

// newPlan plans the changes from a state to a manifest. The caller must check joinProblems.
func newPlan(a *app.App, file string, d applyManifest, state clusterState, o planOptions) *applyPlan {
	p := &applyPlan{
		planOptions:  o,
		a:            a,
		file:         file,
		ids:          map[string]string{},
		names:        map[string]string{},
		suppliedKeys: map[string]string{},
		newIDs:       map[string]string{},
	}
	for _, k := range state.keys {
		p.indexKey(k)
	}

	// Each part can refer to the earlier ones: a role trusts a key, and another key acts as a user.
	p.planKeys(d, state.keys, false)
	p.planIdentities(d, state.identities)
	p.planKeys(d, state.keys, true)
	p.planWebhooks(d, state.webhooks)
	p.resolveOwners(d, state.keys)
	p.freeAliases(d, state.buckets)
	p.planBuckets(d, state.buckets)
	p.steps = append(p.steps, p.lastSteps...)
	return p
}

func readManifest(path string) (d applyManifest, err error) {
	text, err := textfile.Read(path, textfile.DocumentMax)
	if err != nil {
		return d, err
	}
	if err := config.DecodeStrictTOML(text, &d); err != nil {
		return d, fmt.Errorf("file %s: %w", path, err)
	}
	return d, nil
}

// applyPlan collects the steps that bring a cluster in line with a manifest.
type applyPlan struct {
	planOptions
	a    *app.App
	file string // path of the manifest
	// ids maps the name and the ID of each access key to its ID. A key that has yet to be generated maps to its
	// name.
	ids          map[string]string
	names        map[string]string // access key names by ID
	suppliedKeys map[string]string // names of the declared keys with supplied secrets, by ID
	newIDs       map[string]string // the chosen IDs of the keys, users, groups and roles to create, by section
	steps        []applyStep
	problems     []string
	// lastSteps enable ACLs. The node may refuse that without a confirmation, for which no revocation may wait.
	lastSteps []applyStep
}

type applyStep struct {
	description string
	do          func() error
	// isRepetition marks a step that only completes an earlier change, if necessary. It is not listed as a change.
	isRepetition bool
}

func (p *applyPlan) addStep(do func() error, format string, args ...any) {
	p.steps = append(p.steps, applyStep{description: fmt.Sprintf(format, args...), do: do})
}

func (p *applyPlan) addProblem(format string, args ...any) {
	p.problems = append(p.problems, fmt.Sprintf(format, args...))
}

// checkTransport adds a problem for a new destination that route.CheckTransport would refuse after the earlier steps.
func (p *applyPlan) checkTransport(section, url string, allowHTTP bool) {
	if host := diagnosis.FindExposedHost(url); host != "" && !allowHTTP {
		p.addProblem("%s: %s would be reached without TLS, and is not a private address: use HTTPS, or set "+
			"allow_http = true beside its url", section, host)
	}
}

// joinProblems returns all problems of the manifest as one error, or nil.
func (p *applyPlan) joinProblems() error {
	if len(p.problems) == 0 {
		return nil
	}
	return fmt.Errorf("file %s: %s", p.file, strings.Join(slices.Compact(p.problems), "\n"))
}

// resolvePath returns the path of a file that the manifest names, or "" for an empty name.
func (p *applyPlan) resolvePath(name string) string {
	if name == "" || filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(filepath.Dir(p.file), name)
}

// ambiguousID is the value in applyPlan.ids for a name that several access keys share.
const ambiguousID = ""

func (p *applyPlan) indexKey(k accessapi.Key) {
	if k.User != "" { // people name their own keys, so only the ID counts
		k.Name = ""
	}
	if _, taken := p.ids[k.Name]; taken {
		p.ids[k.Name] = ambiguousID
	} else if k.Name != "" {
		p.ids[k.Name] = k.ID
	}
	p.ids[k.ID], p.names[k.ID] = k.ID, k.Name
}

// resolveOwners replaces each owner that is an undeclared key of a user with that user, whom the node records instead.
func (p *applyPlan) resolveOwners(d applyManifest, keys []accessapi.Key) {
	for name, b := range d.Buckets {
		if k, ok := findKey(keys, b.Owner); ok && k.User != "" && p.suppliedKeys[k.ID] == "" {
			b.Owner = string(identity.UserID(k.User))
			d.Buckets[name], p.ids[b.Owner] = b, b.Owner
		}
	}
}

// planBuckets plans the creation of missing buckets, and the grants and settings of every declared
// bucket.
func (p *applyPlan) planBuckets(d applyManifest, existing []bucketapi.Bucket) {
	for _, name := range slices.Sorted(maps.Keys(d.Buckets)) {
		b := d.Buckets[name]
		if err := bucket.CheckName(name); err != nil {
			p.addProblem("buckets.%s: %v", name, err)
		}

		want := map[string]bucketapi.Grant{}
		grant := func(key string, more bucketapi.Grant) {
			id, ok := p.ids[key]
			user := d.Keys[p.suppliedKeys[id]].User
			switch {
			case user != "":
				p.addProblem("buckets.%s: the key %q acts as a user: write \"user/%s\" instead", name, key, user)
			case !ok:
				p.addProblem("buckets.%s: unknown key %q: declare it as [keys.%s]", name, key, key)
			case id == ambiguousID:
				p.addProblem("buckets.%s: several keys are named %q: use the key ID", name, key)
			}
			g := want[id]
			want[id] = bucketapi.Grant{
				Read:  g.Read || more.Read,
				Write: g.Write || more.Write,
				Owner: g.Owner || more.Owner,
			}
		}

		grant(b.Owner, bucketapi.Grant{Read: true, Write: true, Owner: true})
		for _, key := range b.Read {
			grant(key, bucketapi.Grant{Read: true})
		}

		for _, key := range b.Write {
			grant(key, bucketapi.Grant{Write: true})
		}
		current := map[string]bucketapi.Grant{}
		found := bucketapi.Bucket{Name: name, Versioning: bucketapi.VersioningOff}
		if i := slices.IndexFunc(existing, func(b bucketapi.Bucket) bool { return b.Name == name }); i >= 0 {
			found = existing[i]
			if owner := p.ids[b.Owner]; owner != "" && owner != found.Owner {
				p.addProblem("buckets.%s: it belongs to %s: name that owner in the file, or run granary bucket "+
					"transfer %[1]s --owner %[3]s", name, cmp.Or(p.names[found.Owner], found.Owner), b.Owner)
			}
			for _, g := range found.Grants {
				current[g.Key] = g
			}
		} else {
			current[p.ids[b.Owner]] = want[p.ids[b.Owner]]
			p.addStep(func() error { return p.createBucket(name, p.ids[b.Owner]) },
				"create bucket %s, owned by %s", name, b.Owner)
		}
		p.planGrants(name, current, want)
		(&settingsPlan{p, found, b}).planAll()
	}
}

// createBucket creates a bucket, or completes its interrupted creation. Such a bucket is missing from the listing
// although its name is taken, and appears once another attempt has been refused.
func (p *applyPlan) createBucket(name, owner string) error {
	err := app.Call(p.a, admin.CreateBucket, bucketapi.CreateBucketRequest{Name: name, Owner: owner}, nil)
	if refusal, ok := errors.AsType[*route.Error](err); !ok || refusal.Code != "bucket_exists" {
		return err
	}

	var existing bucketapi.Bucket
	if err := app.Call(p.a, admin.GetBucket.For(name), nil, &existing); err != nil {
		return err
	}
	if existing.Name != name || existing.Owner != owner {
		return err
	}
	return nil
}

// planGrants plans the changes from a bucket's current grants to the wanted ones. Both maps are keyed by
// access key ID.
func (p *applyPlan) planGrants(bucket string, current, want map[string]bucketapi.Grant) {
	for _, id := range slices.Sorted(maps.Keys(want)) {
		p.planGrantChange(admin.GrantPermissions, bucket, "grant key %s on %s: %s", id, want[id].Without(current[id]))
	}
	for _, id := range slices.Sorted(maps.Keys(current)) {
		p.planGrantChange(admin.RevokePermissions, bucket, "revoke from key %s on %s: %s", id,
			current[id].Without(want[id]))
	}
}

// planGrantChange plans one allow or deny request for an access key, unless g has no permissions.
func (p *applyPlan) planGrantChange(op bucketcmd.GrantOperation, bucket, format, key string, g bucketapi.Grant) {
	if !g.HasPermissions() {
		return
	}
	p.addStep(func() error {
		g.Key = cmp.Or(p.ids[key], key) // a revoked key is not in p.ids, so fall back to its ID
		return app.Call(p.a, op.For(bucket), g, nil)
	}, format, cmp.Or(p.names[key], key), bucket, g.FormatPermissions())
}

// executeAndPrint prints the planned steps, executing them first if --yes is set.
func (p *applyPlan) executeAndPrint(c Apply) error {
	list := []string{}
	var changes, repetitions []applyStep
	for _, s := range p.steps {
		if s.isRepetition {
			repetitions = append(repetitions, s)
		} else {
			changes, list = append(changes, s), append(list, s.description)
		}
	}

	// Repetitions are slow or fail while nodes are offline, which must not hold up a change such as a revocation.
	for done, s := range slices.Concat(changes, repetitions) {
		if c.Yes {
			if err := s.do(); err != nil {
				return fmt.Errorf("%s: %w\n%d of %d changes were applied; correct the cause, and run "+
					"the command again to apply the rest",
					s.description, err, min(done, len(list)), len(list))
			}
		}
	}

	return p.a.PrintResult(map[string]any{"changes": list, "applied": c.Yes}, func() {
		for _, description := range list {
			p.a.Printf("%s\n", description)
		}
		switch {
		case len(list) == 0:
			p.a.Printf("No changes: the cluster already matches %s.\n", c.File)
		case c.Yes:
			p.a.Printf("\nChanges applied. To show a key's secret: granary key info KEY --show-secret\n")
		default:
			p.a.Printf("\nNo changes were made. Add --yes to apply them.\n")
		}
	})
}
