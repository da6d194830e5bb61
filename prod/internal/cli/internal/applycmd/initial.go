package applycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/s3/lifecycle"
	"granary/core/store/identity"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/storage/datadir/provision"
)

// InitialManifest implements provision.Manifest: it applies a file while granary server creates a store.
type InitialManifest struct {
	File string   // if empty, the manifest declares nothing
	Env  []string // supplies the variables that the file names, in the format of os.Environ
}

// initialOptions suits a new store, which has revoked nothing, and usually replaces MinIO in a Compose file.
var initialOptions = planOptions{allowsShortSecrets: true, allowsGeneratedKeys: true}

func (m InitialManifest) read() (applyManifest, error) {
	if m.File == "" {
		return applyManifest{}, nil
	}
	return readManifest(m.File)
}

func (m InitialManifest) newApp(ctx context.Context, api http.Handler) *app.App {
	return &app.App{Invocation: app.Invocation{Env: m.Env}, Ctx: ctx, AdminHandler: api}
}

// Check plans the manifest for a store that has only the initial key.
func (m InitialManifest) Check(initial provision.Content) error {
	d, err := m.read()
	if err != nil {
		return err
	}
	key := accessapi.Key{
		ID:               string(initial.Key.ID),
		Secret:           initial.Key.Secret,
		Name:             initial.Key.Name,
		CreateBuckets:    initial.Key.CreateBuckets,
		EnableObjectLock: initial.Key.EnableObjectLock,
	}
	// There is no node yet, and the plan for such a store needs no requests.
	a := m.newApp(context.Background(), http.NotFoundHandler())
	p := newPlan(a, m.File, d, clusterState{keys: []accessapi.Key{key}}, initialOptions)

	for _, name := range slices.Sorted(maps.Keys(d.Buckets)) {
		b := d.Buckets[name]
		if slices.Contains(initial.Buckets, name) && p.ids[b.Owner] != key.ID {
			p.addProblem("buckets.%s: GRANARY_INIT_BUCKET lists it too, so its owner must be %q", name, key.Name)
		}
		if b.Notify == nil {
			continue
		}
		for _, w := range *b.Notify {
			if _, ok := d.Webhooks[w.Webhook]; !ok && w.Webhook != "" {
				p.addProblem("buckets.%s.notify: unknown webhook %q: declare it as [webhooks.%[2]s]", name, w.Webhook)
			}
		}
	}
	return p.joinProblems()
}

// ListSecrets returns the supplied secrets of the manifest's keys.
func (m InitialManifest) ListSecrets() (all []provision.Secret, failed error) {
	d, err := m.read()
	if err != nil {
		return nil, err
	}
	p := applyPlan{a: m.newApp(context.Background(), nil), file: m.File}
	for _, name := range slices.Sorted(maps.Keys(d.Keys)) {
		if k := d.Keys[name]; k.countSecrets() > 0 {
			secret, err := p.readSecret(k)
			if err == nil {
				id := identity.KeyID(cmp.Or(k.ID, name))
				all = append(all, provision.Secret{Key: id, Value: secret, InFile: true})
			}
			failed = errors.Join(failed, err)
		}
	}
	return all, failed
}

// Apply makes the changes of granary apply --yes, without printing them.
func (m InitialManifest) Apply(ctx context.Context, api http.Handler) error {
	p, err := planFile(m.newApp(ctx, api), m.File, initialOptions)
	if err != nil {
		return err
	}
	for _, s := range p.steps {
		if err := s.do(); err != nil {
			return fmt.Errorf("file %s: %s: %w", m.File, s.description, err)
		}
	}
	return nil
}

// ListUndeclared describes the parts of the store that neither the variables nor the manifest declare, and that Apply
// would therefore leave in place.
func (m InitialManifest) ListUndeclared(ctx context.Context, api http.Handler, initial provision.Content) (
	found []string, err error) {
	d, err := m.read()
	if err != nil {
		return nil, err
	}
	state, err := readState(m.newApp(ctx, api), stateQuery{identities: true, webhooks: true})
	if err != nil {
		return nil, err
	}

	for _, k := range state.keys {
		want, isDeclared := d.Keys[k.Name]
		hasOtherID := want.countSecrets() > 0 && k.ID != cmp.Or(want.ID, k.Name)
		if k.ID != string(initial.Key.ID) && (!isDeclared || hasOtherID) {
			found = append(found, fmt.Sprintf("the key %s with the ID %s", k.Name, k.ID))
		}
	}
	for _, i := range state.identities {
		id := identity.KeyID(i.ID)
		if _, ok := d.identitiesOf(id.Kind())[id.Name()]; !ok {
			found = append(found, i.ID)
		}
	}
	for _, w := range state.webhooks {
		if _, ok := d.Webhooks[w.Name]; !ok {
			found = append(found, "the webhook "+w.Name)
		}
	}

	for _, b := range state.buckets {
		want, isInFile := d.Buckets[b.Name]
		if !isInFile && !slices.Contains(initial.Buckets, b.Name) {
			found = append(found, "the bucket "+b.Name)
			continue
		}
		isOfOtherKey := func(g bucketapi.Grant) bool { return g.Key != string(initial.Key.ID) }
		if !isInFile && slices.ContainsFunc(b.Grants, isOfOtherKey) {
			found = append(found, "grants on the bucket "+b.Name)
		}
		isUndeclared := findUndeclaredSettings(b, want)
		for _, setting := range slices.Sorted(maps.Keys(isUndeclared)) {
			if isUndeclared[setting] {
				found = append(found, fmt.Sprintf("the setting buckets.%s.%s", b.Name, setting))
			}
		}
	}
	return found, nil
}

// findUndeclaredSettings reports for each optional setting whether the bucket has it although the manifest omits it.
func findUndeclaredSettings(b bucketapi.Bucket, want bucketManifest) map[string]bool {
	hostsWebsite := want.Website != nil && *cmp.Or(want.Website.Enabled, new(true))
	isPublicForWebsite := hostsWebsite && slices.Equal(b.PublicPrefixes, []bucketapi.PublicPrefix{{}})
	declaresPolicy := want.Public != nil || want.PolicyFile != nil || isPublicForWebsite
	declaresVersioning := want.Versioning != nil || want.ObjectLock != nil
	return map[string]bool{
		"aliases":         want.Aliases == nil && len(b.Aliases) > 0,
		"versioning":      !declaresVersioning && b.Versioning == bucketapi.VersioningEnabled,
		"object_lock":     want.ObjectLock == nil && b.ObjectLock,
		"max_retention":   want.MaxRetention == nil && b.MaxRetentionDays != 0,
		"lifecycle":       want.Lifecycle == nil && len(b.Lifecycle) > 0,
		"public":          !declaresPolicy && len(b.PublicPrefixes) > 0,
		"policy_file":     want.PolicyFile == nil && len(b.Policy) > 0 && len(b.PublicPrefixes) == 0,
		"block_public":    want.BlockPublic == nil && b.PublicAccessBlock != nil,
		"acls":            want.ACLs == nil && b.ACLs,
		"acl_public_list": want.ACLPublicList == nil && b.PublicList,
		"website":         want.Website == nil && b.Website != nil,
		"cors":            want.CORS == nil && len(b.Rules) > 0,
		"notify":          want.Notify == nil && len(b.Notifications) > 0,
		"replicate":       want.Replicate == nil && b.Replication != nil,
		"quota":           want.Quota == nil && b.Quota != bucketapi.Quota{},
		"consistency":     want.Consistency == nil && !b.IsDefaultConsistency,
		"storage_class":   want.StorageClass == nil && b.StorageClass != lifecycle.ClassStandard,
		"offline_reads":   want.OfflineReads == nil && b.OfflineReads != bucketapi.OfflineReads{},
		"tags":            want.Tags == nil && len(b.Tags) > 0,
		"block_sse_c":     want.BlockSSEC == nil && b.BlockSSEC,
	}
}
