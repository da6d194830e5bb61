package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/statusapi"
	"granary/core/rt/outbound"
	s3client "granary/core/s3/client"
)

// fallbackOwnerName is the name of the access key that is created for buckets without an owner in Garage.
const fallbackOwnerName = "imported-buckets"

// expiryTolerance is the difference between two expiry times of a key that is put down to clocks and rounding.
const expiryTolerance = time.Minute

// GarageMove imports what Garage keeps outside the S3 API: keys, grants, owners, local bucket names, quotas and K2V
// items. It sends only reads to Garage.
type GarageMove struct {
	Garage GarageAdminClient
	// From has the endpoint and region of Garage's S3 API. Each bucket is read with one of its own keys.
	From s3client.Bucket
	// FromK2V is the URL of Garage's K2V API. It is not used if Garage reports that it has no items.
	FromK2V string

	Cluster route.Client    // the destination's admin API
	To      s3client.Bucket // sends the operator's S3 requests to the destination
	ToK2V   string          // the URL of the destination's K2V API; empty for the address that Cluster reports

	// Buckets selects buckets as OLD or OLD:NEW, where OLD is a name or an ID. Empty means all buckets and all keys.
	Buckets []string
	// Key, if not empty, is the ID of the Garage key whose local names Buckets uses. It presumably exists for the
	// import, so it owns only the buckets that have no other owner.
	Key string
	// Owner, if not empty, is the destination's key that owns the buckets without an owner in Garage.
	Owner string
	// Log receives a line about each key that is skipped.
	Log func(line string)

	importer   *Importer
	status     statusapi.Status
	buckets    []*garageBucket
	keys       map[string]*garageKey // by ID; without those that have expired
	keyResults map[string]error      // of the keys that were to be imported
	noItems    bool                  // there are no K2V items to import
	fallback   string                // the ID of the owner of buckets that have none, once it is known
	// unrecorded has the fingerprints of the keys that this run has created, until an access record has them.
	unrecorded map[string]string
	recordMu   sync.Mutex // guards the access records
}

// garageTask is the part of a BucketTask that is specific to Garage.
type garageTask struct {
	move *GarageMove
	placement
	asOwner *Bucket // reads the settings that need the owner permission; nil if no key has it
	report  Report  // the findings before the run
	// hadItems is set unless the destination is known to have had no K2V items before the run.
	hadItems bool
	// wasTagged is set if an earlier run may have written grants, even if it has recorded no state.
	wasTagged bool
	// accessTag and accessRecord are the name and the value of the tag with the access record.
	accessTag, accessRecord string
	newGrants               []string // the fingerprints of the grants that this run has added
}

// Prepare creates the keys and buckets in the destination, and returns the tasks that i must run to fill them.
// leftOut has a report for each bucket that cannot be imported. Prepare can be repeated.
//
// Errors: ErrBucketArgument; the errors of both admin APIs.
func (g *GarageMove) Prepare(ctx context.Context, i *Importer) (tasks []BucketTask, leftOut []Report, err error) {
	g.importer = i
	placements, keys, err := g.survey(ctx)
	if err != nil {
		return nil, nil, err
	}
	if err := g.checkPrerequisites(ctx, placements); err != nil {
		return nil, nil, err
	}
	if err := g.importKeys(ctx, keys, placements); err != nil {
		return nil, nil, err
	}

	for _, p := range placements {
		var task BucketTask
		if p.problem == "" {
			task, err = g.prepareTask(ctx, p)
		} else {
			err = permanentError{errors.New(p.problem)}
		}

		r := Report{Bucket: cmp.Or(p.name, p.shortID()), LeftOut: true}
		switch {
		case err == nil:
			tasks = append(tasks, task)
			continue
		case !IsPermanentError(err):
			return nil, nil, fmt.Errorf("bucket %s: %w", r.Bucket, err)
		case i.skips(propertyBuckets):
			r.Skipped = []string{propertyBuckets}
			r.addNote("Garage's bucket %s was left out: %s", p.shortID(), oneLine(err))
		default:
			r.addOmission(propertyBuckets, "Garage's bucket %s: %s", p.shortID(), oneLine(err))
		}
		leftOut = append(leftOut, r)
	}
	if len(tasks) > 0 { // for the keys without a grant
		err = g.recordAccess(ctx, &tasks[0], slices.Sorted(maps.Values(g.unrecorded))...)
		return tasks, leftOut, err
	}
	return nil, leftOut, nil
}

// oneLine returns the text of an error of the admin API, whose hint is on a line of its own.
func oneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", ": ") }

// survey reads both clusters, and decides which buckets are imported under which names. It changes nothing.
func (g *GarageMove) survey(ctx context.Context) (placements []placement, keys []*garageKey, err error) {
	keys, err = readGarageList[garageKey](ctx, g.Garage, "ListKeys", "GetKeyInfo?showSecretKey=true&id=")
	if err != nil {
		return nil, nil, err
	}
	if g.Key != "" && !slices.ContainsFunc(keys, func(k *garageKey) bool { return k.ID == g.Key }) {
		return nil, nil, fmt.Errorf("the Garage cluster at %s has no key %s: --garage-admin must be the admin API of "+
			"the source", g.Garage.URL, g.Key)
	}
	g.keys = map[string]*garageKey{}
	for _, k := range keys {
		if !k.Expired {
			g.keys[k.ID] = k
		}
	}

	g.buckets, err = readGarageList[garageBucket](ctx, g.Garage, "ListBuckets", "GetBucketInfo?id=")
	if err != nil {
		return nil, nil, err
	}
	placements, err = selectGarageBuckets(g.buckets, g.Buckets, g.Key)
	if err != nil {
		return nil, nil, err
	}
	g.noItems = g.importer.skips(propertyItems) || g.Garage.hasNoItems(ctx)

	var existing []bucketapi.Bucket
	if err := admin.ListBuckets.AfterCatchUp().Call(ctx, g.Cluster, nil, &existing); err != nil {
		return nil, nil, err
	}
	assignNames(placements, existing)
	i := g.importer
	for n, p := range placements {
		if p.problem != "" {
			continue
		}
		from, to := &Bucket{Bucket: g.From}, &Bucket{Bucket: g.To}
		to.Name = p.name
		m := BucketTask{From: from, To: to, remote: from, garage: &garageTask{placement: p}}
		if err := i.loadState(ctx, &m); err != nil {
			return nil, nil, fmt.Errorf("bucket %s: %w", p.name, err)
		}
		placements[n].isFinished = m.hasEnded() && !i.Reopen && !i.CopyAbsent && !i.Replace
	}
	return placements, keys, admin.GetStatus.Call(ctx, g.Cluster, statusapi.StatusQuery{Brief: true}, &g.status)
}

// importKeys imports all keys or, if buckets were selected, those with permissions on them. A key that the
// destination refuses does not stop the others. Once a bucket has finished, a key is only compared, unless an
// unfinished bucket needs it. A key that no bucket needs is imported until all have finished.
func (g *GarageMove) importKeys(ctx context.Context, keys []*garageKey, placements []placement) error {
	g.keyResults = map[string]error{}
	g.unrecorded = map[string]string{}
	if g.importer.skips(propertyKeys) {
		return nil
	}
	needed, neededByUnfinished := map[string]bool{}, map[string]bool{}
	for _, p := range placements {
		isUnfinished := !p.isFinished && p.problem == "" && g.chooseKey(p.garageBucket, mayRead) != nil
		for _, grant := range p.Keys {
			needed[grant.Key] = needed[grant.Key] || grant.Permissions.HasPermissions()
			if isUnfinished && grant.Permissions.HasPermissions() {
				neededByUnfinished[grant.Key] = true
			}
		}
	}
	hasFinished := slices.ContainsFunc(placements, func(p placement) bool { return p.isFinished })

	for _, k := range keys {
		var reason string
		switch {
		case k.Expired:
			reason = "expired"
		case len(g.Buckets) > 0 && !needed[k.ID]:
			reason = "no permissions on the imported buckets"
		default:
			isMoving := neededByUnfinished[k.ID] || (!needed[k.ID] && len(neededByUnfinished) > 0)
			err := g.importKey(ctx, k, hasFinished && !isMoving)
			g.keyResults[k.ID] = err
			if err == nil {
				continue
			} else if !IsPermanentError(err) {
				return fmt.Errorf("import key %s: %w", k.ID, err)
			}
			reason = oneLine(err)
		}
		g.Log(fmt.Sprintf("key %s %q: skipped: %s", k.ID, k.Name, reason))
	}
	return nil
}

// importKey creates or updates a key. With onlyCompares, it returns a permanent error instead.
func (g *GarageMove) importKey(ctx context.Context, k *garageKey, onlyCompares bool) error {
	// A repeated import keeps the permissions that Garage does not have. The node refuses a key that was deleted.
	var here accessapi.Key
	if err := admin.GetKeySecret.For(k.ID).Call(ctx, g.Cluster, nil, &here); err != nil && !IsPermanentError(err) {
		return err
	}
	in := accessapi.CreateKeyRequest{
		ID:               k.ID,
		Secret:           k.Secret,
		Name:             k.Name,
		CreateBuckets:    k.Permissions.CreateBucket,
		EnableObjectLock: here.EnableObjectLock,
		SetDates:         here.SetDates,
	}
	if !k.Expiration.IsZero() {
		in.ValidSeconds = max(int64(time.Until(k.Expiration).Seconds()), 1)
	}

	// A permission or a later expiry that only Garage has may have been revoked here since the first import.
	if here.ID != "" && in.CreateBuckets && !here.CreateBuckets {
		in.CreateBuckets = false
		g.Log(fmt.Sprintf("key %s %q: may create buckets in Garage, but not here, which stays so", k.ID, k.Name))
	}
	if !here.Expires.IsZero() && k.Expiration.Sub(here.Expires) > expiryTolerance {
		in.ValidSeconds = 0
		g.Log(fmt.Sprintf("key %s %q: expires earlier here than in Garage, which stays so", k.ID, k.Name))
	}

	expiresInTime := !here.Expires.IsZero() && here.Expires.Sub(k.Expiration) <= expiryTolerance
	allowsMore := (!k.Expiration.IsZero() && !expiresInTime) || (here.CreateBuckets && !in.CreateBuckets)
	switch {
	case onlyCompares && here.Secret != k.Secret:
		return refuse("it is absent here or has a different secret, and " + reasonFinished)
	case onlyCompares && allowsMore:
		return refuse("it expires later or may create buckets here, unlike in Garage, and " + reasonFinished)
	case onlyCompares:
		return nil
	}
	err := admin.ImportKey.Call(ctx, g.Cluster, in, nil)
	if err == nil && here.ID == "" {
		g.unrecorded[k.ID] = keyFingerprint(accessapi.Key{ID: k.ID, Secret: k.Secret})
	}
	return err
}

// isImported reports whether a key of Garage exists in the destination, with the same secret.
func (g *GarageMove) isImported(key string) bool {
	err, attempted := g.keyResults[key]
	return attempted && err == nil
}

// chooseKey returns the key that is most likely to be the bucket's true owner among those that are eligible, or nil.
func (g *GarageMove) chooseKey(b *garageBucket, eligible func(garageGrant) bool) *garageKey {
	var best *garageKey
	bestRank := -1
	for _, grant := range b.Keys {
		rank, p := 0, grant.Permissions
		// The key that creates a bucket over S3 gets a local name for it.
		for _, merit := range []bool{p.Owner, grant.Key != g.Key, b.aliasOf(grant.Key) != "", p.Write, p.Read} {
			rank *= 2
			if merit {
				rank++
			}
		}
		if k := g.keys[grant.Key]; k != nil && eligible(grant) && rank > bestRank {
			best, bestRank = k, rank
		}
	}
	return best
}

// openSource returns a client that reads a bucket with a key of Garage.
func (g *GarageMove) openSource(b *garageBucket, k *garageKey) *Bucket {
	from := g.From
	from.Name = b.nameForKey(g.buckets, k.ID)
	from.Key = k.ID
	from.Secret = k.Secret
	from.HTTP = serverCheck{from.HTTP, false}
	return &Bucket{Bucket: from}
}

// prepareTask creates a bucket with its grants, and returns the task that fills it. After a permanent error, the
// bucket must be left out.
func (g *GarageMove) prepareTask(ctx context.Context, p placement) (task BucketTask, err error) {
	reader := g.chooseKey(p.garageBucket, mayRead)
	if reader == nil {
		return task, permanentError{fmt.Errorf("no key may read it: run garage bucket allow %s --read --owner "+
			"--key KEY", p.shortID())}
	}
	t := &garageTask{move: g, placement: p}
	owner := g.chooseKey(p.garageBucket, mayOwn)
	if owner != nil {
		t.asOwner = g.openSource(p.garageBucket, owner)
	}

	here, err := t.createBucket(ctx)
	if err == nil {
		here, err = t.importGrants(ctx, here)
	}
	if err != nil {
		return task, err
	}

	t.report.Bucket = p.name
	to := &Bucket{Bucket: g.To}
	to.Name = p.name
	from := g.openSource(p.garageBucket, reader)
	task = BucketTask{From: from, To: to, garage: t}
	if err := g.recordNewAccess(ctx, &task, here); err != nil {
		return task, err
	}
	if !g.noItems {
		task.items, err = t.openItemStores(ctx, from, here)
	}
	return task, err
}

// createBucket returns the destination bucket, which it creates and tags if necessary.
func (t *garageTask) createBucket(ctx context.Context) (here bucketapi.Bucket, err error) {
	g := t.move
	err = admin.GetBucket.For(t.name).Call(ctx, g.Cluster, nil, &here)
	missing := hasAdminCode(err, "no_such_bucket")
	t.hadItems = !missing && (here.Usage == nil || here.Usage.Items > 0)
	if err != nil && !missing {
		return here, err
	}
	if !missing && here.Name != t.name {
		return here, errAliasAsDestination(t.name, here.Name)
	}
	t.wasTagged = here.Tags[garageBucketTag] == t.ID
	if t.wasTagged {
		return here, err
	}

	if missing || !t.requested {
		owner, err := t.chooseOwner(ctx)
		if err != nil {
			return here, err
		}
		if missing {
			in := bucketapi.CreateBucketRequest{Name: t.name, Owner: owner}
			if err := admin.CreateBucket.Call(ctx, g.Cluster, in, &here); IsPermanentError(err) {
				return here, fmt.Errorf("%w; to rename it, %s", err, t.renameAdvice())
			} else if err != nil {
				return here, err
			}
		} else if here.Owner != owner || !isNewBucket(here) { // otherwise a run was interrupted before the tag
			return here, permanentError{fmt.Errorf("its name collides with that of a bucket here: %s, or as %s:%s to "+
				"merge the two", t.renameAdvice(), t.shortID(), t.name)}
		}
	}

	tag := bucketapi.ChangeTagsRequest{Set: map[string]string{garageBucketTag: t.ID}}
	return here, admin.ChangeTags.For(t.name).Call(ctx, g.Cluster, tag, nil)
}

// isNewBucket reports whether a bucket is empty, and would pass its future content to nobody but its owner.
func isNewBucket(b bucketapi.Bucket) bool {
	isShared := len(b.Policy) > 0 || b.PublicList || b.Replication != nil || len(b.Notifications) > 0 ||
		slices.ContainsFunc(b.Grants, func(g bucketapi.Grant) bool { return g.Key != b.Owner })
	return !isShared && b.Usage != nil && b.Usage.Objects+b.Usage.Versions+b.Usage.Uploads+b.Usage.Items == 0
}

func hasAdminCode(err error, code string) bool {
	e, ok := errors.AsType[*route.Error](err)
	return ok && e.Code == code
}

// chooseOwner returns the ID of the destination's key that is to own the bucket.
func (t *garageTask) chooseOwner(ctx context.Context) (string, error) {
	g := t.move
	isOwner := func(grant garageGrant) bool { return grant.Permissions.Owner && g.isImported(grant.Key) }
	if k := g.chooseKey(t.garageBucket, isOwner); k != nil {
		return k.ID, nil
	}

	if strings.Contains(g.Owner, "/") { // a user, whose name is its ID
		return g.Owner, nil
	} else if g.fallback != "" {
		return g.fallback, nil
	}

	var k accessapi.Key
	err := admin.GetKey.For(cmp.Or(g.Owner, fallbackOwnerName)).Call(ctx, g.Cluster, nil, &k)
	if g.Owner == "" && hasAdminCode(err, "no_such_key") {
		err = admin.CreateKey.Call(ctx, g.Cluster, accessapi.CreateKeyRequest{Name: fallbackOwnerName}, &k)
	}
	g.fallback = k.ID
	return k.ID, err
}

// importGrants adds the grants of the imported keys to the bucket, and returns its new state. A key that has or has had
// a grant on the bucket gets no further permissions, because they may have been revoked here.
// A finished bucket's grants are only compared.
func (t *garageTask) importGrants(ctx context.Context, here bucketapi.Bucket) (bucketapi.Bucket, error) {
	g := t.move
	var granted []string
	for _, grant := range t.Keys {
		p := grant.Permissions
		if !p.HasPermissions() {
			continue
		}
		if err := g.keyResults[grant.Key]; err != nil {
			t.report.addOmission(propertyKeys, "the key %s: %s", grant.Key, oneLine(err))
		}
		if !g.isImported(grant.Key) {
			continue
		}

		in := bucketapi.Grant{Key: grant.Key, Read: p.Read, Write: p.Write, Owner: p.Owner, Initial: true}
		isSufficient := func(has bucketapi.Grant) bool { return has.Key == in.Key && !in.Without(has).HasPermissions() }
		if !t.isFinished && !slices.ContainsFunc(here.Grants, isSufficient) {
			var updated bucketapi.Bucket
			if err := admin.GrantPermissions.For(t.name).Call(ctx, g.Cluster, in, &updated); err != nil {
				return here, err
			}
			here.Grants = updated.Grants
			if slices.ContainsFunc(here.Grants, isSufficient) {
				t.newGrants = append(t.newGrants, grantFingerprint(in))
			}
		}
		if !slices.ContainsFunc(here.Grants, isSufficient) {
			t.report.addOmission(propertyKeys, "the key %s has fewer permissions here than in Garage (%s), and they "+
				"may have been revoked: to add them, use granary bucket allow", grant.Key, p.FormatPermissions())
			continue
		}
		granted = append(granted, fmt.Sprintf("%s %q (%s)", grant.Key, g.keys[grant.Key].Name, p.FormatPermissions()))
	}

	owner := fmt.Sprintf("%s %q", here.Owner, here.OwnerName)
	if p := t.grantOf(here.Owner).Permissions; !p.Read || !p.Write || !p.Owner {
		owner += ", which gets all permissions (in Garage: " + p.FormatPermissions() + ")"
	}
	t.report.addNote("the owner is %s", owner)
	if len(granted) > 0 {
		t.report.addNote("granted to %s", strings.Join(granted, ", "))
	}
	return here, nil
}

// serverCheck is an HTTP client that verifies which of the two stores answers. They use the same ports, and after
// the import of the keys both accept the same requests, so a mistaken URL would compare a store with itself.
type serverCheck struct {
	client  outbound.Client
	granary bool
}

// Do implements outbound.Client.
func (c serverCheck) Do(r *http.Request) (*http.Response, error) {
	resp, err := c.client.Do(r)
	if err != nil || resp.StatusCode >= 500 || (resp.Header.Get("Server") == "granary") == c.granary {
		return resp, err
	}
	resp.Body.Close()
	if c.granary {
		return nil, permanentError{fmt.Errorf("the server at %s does not identify itself as granary", r.URL.Host)}
	}
	return nil, permanentError{fmt.Errorf("the server at %s is granary, and not Garage", r.URL.Host)}
}
