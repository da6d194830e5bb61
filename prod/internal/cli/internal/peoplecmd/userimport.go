package peoplecmd

import (
	"archive/zip"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/route"
	"granary/core/s3/policy"
	"granary/core/store/identity"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/importer/minioiam"
	"granary/prod/textfile"
)

type userImportCmd struct {
	File       string `arg:"" help:"ZIP file written by mc admin cluster iam export."`
	Yes        bool   `help:"Import. Without this, only show what would be imported."`
	ReuseNames bool   `help:"Import entries that were deleted here, with any access that policies give their names."`
}

// userImportResult is the --json output of granary user import.
type userImportResult struct {
	DryRun   bool                `json:"dry_run"`
	Imported []string            `json:"imported"`
	Omitted  []minioiam.Omission `json:"omitted"`
	Losses   []accessLoss        `json:"losses"`
	Disabled []string            `json:"disabled,omitempty"`
	// Outdated has the enabled keys from MinIO that the export lacks, or that have other access there.
	Outdated []string `json:"outdated,omitempty"`
}

// accessLoss lists the imported access keys that a loss of access may affect.
type accessLoss struct {
	minioiam.Loss
	Keys []string `json:"keys"`
}

func (r *userImportResult) addImported(id identity.KeyID, losses []minioiam.Loss) {
	r.Imported = append(r.Imported, string(id))
	for _, loss := range losses {
		if i := slices.IndexFunc(r.Losses, func(l accessLoss) bool { return l.Loss == loss }); i >= 0 {
			r.Losses[i].Keys = append(r.Losses[i].Keys, string(id))
		} else {
			r.Losses = append(r.Losses, accessLoss{loss, []string{string(id)}})
		}
	}
}

// Run imports the groups, users and service accounts of MinIO. A repetition also disables what MinIO has disabled, and
// changes nothing else that exists.
func (c userImportCmd) Run(a *app.App) error {
	plan, err := readExport(c.File)
	if err != nil {
		return app.ConfigError(fmt.Errorf("read the export: %w", err))
	}

	destination, err := readImportDestination(a, plan.Entries, c.ReuseNames)
	if err != nil {
		return err
	}
	result := userImportResult{
		DryRun:   !c.Yes,
		Imported: []string{},
		Omitted:  append([]minioiam.Omission{}, plan.Omitted...),
		Losses:   []accessLoss{},
	}
	for _, k := range plan.Entries {
		if k.Disabled && destination.fromMinIO[k.ID] && !destination.disabled[k.ID] {
			change := peopleapi.IdentityChange{Disabled: new(true)}
			if c.Yes {
				if err := app.Call(a, admin.UpdateIdentity.For(string(k.ID)), change, nil); err != nil {
					return fmt.Errorf("disable %s: %w", k.ID, err)
				}
			}
			destination.disabled[k.ID] = true
			result.Disabled = append(result.Disabled, string(k.ID))
		}

		// Only admitEntry leaves entries out, so that a preview and an import agree.
		isNew, err := destination.admitEntry(k)
		if reason, ok := errors.AsType[refusal](err); ok {
			result.Omitted = append(result.Omitted, minioiam.Omission{Name: string(k.ID), Reason: reason.Error()})
			continue
		}
		if err == nil && isNew && c.Yes {
			err = c.createEntry(a, k)
		}
		if err != nil {
			return fmt.Errorf("import %s: %w; repeat the command to continue", k.ID, err)
		}
		result.addImported(k.ID, plan.Losses[k.ID])
	}
	for i, o := range result.Omitted {
		if id := identity.KeyID(o.Name); destination.existing[id] {
			noun := "key"
			if id.Kind() != identity.KindAccessKey {
				noun = id.Kind().String()
			}
			result.Omitted[i].Reason += fmt.Sprintf("; the existing one keeps its access, which may be more than in "+
				"MinIO: review it with granary %s info", noun)
		}
	}
	for _, k := range destination.earlierKeys {
		id := identity.KeyID(k.ID)
		if !destination.admitted[id] && !destination.disabled[id] && !destination.disabled[identity.UserID(k.User)] {
			result.Outdated = append(result.Outdated, k.ID)
		}
	}
	if len(result.Outdated) > 0 && c.Yes {
		err = errors.New("some keys are outdated: make the same changes here, or disable or delete them")
	}
	return errors.Join(a.PrintResult(result, func() { printUserImport(a, result) }), err)
}

// readExport converts the export in a file, which may be a pipe.
func readExport(path string) (*minioiam.Plan, error) {
	raw, err := textfile.ReadRaw(path, textfile.ListMax)
	if err != nil {
		return nil, err
	}
	archive, err := zip.NewReader(bytes.NewReader(raw), int64(len(raw)))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return minioiam.Convert(archive, time.Now())
}

func printUserImport(a *app.App, r userImportResult) {
	verb := map[bool]string{true: "would import", false: "imported"}[r.DryRun]
	for _, id := range r.Imported {
		a.Printf("%s %s\n", verb, id)
	}
	for _, o := range r.Omitted {
		a.Printf("left out %s: %s\n", o.Name, o.Reason)
	}
	for _, id := range r.Disabled {
		a.Printf("%s %s\n", map[bool]string{true: "would disable", false: "disabled"}[r.DryRun], id)
	}
	for _, id := range r.Outdated {
		a.Printf("outdated %s: it works here, but is absent from the export or differs there\n", id)
	}
	if len(r.Losses) > 0 {
		a.Printf("\nThe access of some keys may differ from that in MinIO:\n")
	}
	for _, loss := range r.Losses {
		a.Printf("  %s: %s\n    keys: %s\n", loss.Kind, loss.Description, strings.Join(loss.Keys, ", "))
	}
	a.Printf("\n%s %d, left out %d\n", verb, len(r.Imported), len(r.Omitted))
	if r.DryRun {
		a.Printf("Nothing was changed. To import, add --yes.\n")
	}
}

// refusal is the reason for leaving an entry out. Any other error ends the import.
type refusal struct{ error }

// importDestination tracks the identities that the cluster has, or would have by now if a preview were an import.
type importDestination struct {
	app        *app.App
	reuseNames bool
	existing   map[identity.KeyID]bool
	bucketsOf  map[identity.KeyID][]string // the inverse of listGrantees
	admitted   map[identity.KeyID]bool
	kindCounts map[identity.Kind]int
	keyCounts  map[identity.KeyID]int // the access keys and share links of each admitted user
	groups     []identity.Key         // the admitted ones, whether new or not

	// localKeys has, by its aws:username, the ID of an existing access key that is not among the imported ones.
	localKeys      map[string]string
	bucketPolicies []*policy.Policy

	// earlierKeys has the unexpired keys that seem to be from MinIO, because they belong to a user and have an ID that
	// granary does not generate. fromMinIO has those that the export gives to the same user, and those users.
	earlierKeys         []accessapi.Key
	fromMinIO, disabled map[identity.KeyID]bool
}

// readImportDestination reads what the cluster has before an import of the given entries.
func readImportDestination(a *app.App, entries []identity.Key, reuseNames bool) (*importDestination, error) {
	var identities []peopleapi.Identity
	if err := app.Call(a, admin.ListIdentities.AfterCatchUp(), peopleapi.IdentityQuery{}, &identities); err != nil {
		return nil, err
	}
	var keys []accessapi.Key
	if err := app.Call(a, admin.ListKeys.AfterCatchUp(), nil, &keys); err != nil {
		return nil, err
	}
	var buckets []bucketapi.Bucket
	if err := app.Call(a, admin.ListBuckets.AfterCatchUp(), nil, &buckets); err != nil {
		return nil, err
	}

	d := &importDestination{
		app:        a,
		reuseNames: reuseNames,
		existing:   map[identity.KeyID]bool{},
		bucketsOf:  map[identity.KeyID][]string{},
		admitted:   map[identity.KeyID]bool{},
		kindCounts: map[identity.Kind]int{},
		keyCounts:  map[identity.KeyID]int{},

		localKeys: map[string]string{},
		fromMinIO: map[identity.KeyID]bool{},
		disabled:  map[identity.KeyID]bool{},
	}
	for _, i := range identities {
		d.existing[identity.KeyID(i.ID)], d.disabled[identity.KeyID(i.ID)] = true, i.Disabled
		d.kindCounts[identity.KeyID(i.ID).Kind()]++
	}
	exportedOwners := map[string]string{} // by the ID of an access key
	for _, k := range entries {
		exportedOwners[string(k.ID)] = k.Parent.Name()
	}
	for _, k := range keys {
		d.existing[identity.KeyID(k.ID)], d.disabled[identity.KeyID(k.ID)] = true, k.Disabled
		if k.User == "" || k.User != exportedOwners[k.ID] {
			d.localKeys[cmp.Or(k.User, k.ID)] = k.ID
		} else {
			d.fromMinIO[identity.KeyID(k.ID)], d.fromMinIO[identity.UserID(k.User)] = true, true
		}
		if k.User != "" && !strings.HasPrefix(k.ID, "GK") && (k.Expires.IsZero() || time.Until(k.Expires) > 0) {
			d.earlierKeys = append(d.earlierKeys, k)
		}
	}
	for _, b := range buckets {
		d.bucketPolicies = append(d.bucketPolicies, policy.ParseOrDenyAll(b.Name, string(b.Policy)))
		for _, id := range listGrantees(b) {
			d.bucketsOf[identity.KeyID(id)] = append(d.bucketsOf[identity.KeyID(id)], b.Name)
		}
	}
	return d, nil
}

// admitEntry decides whether a group, a user or an access key is imported, without changing the cluster. isNew is
// false if an equal one exists. The error is a refusal if the entry must be left out.
func (d *importDestination) admitEntry(k identity.Key) (isNew bool, err error) {
	if err := minioiam.CheckDependencies(k, d.admitted); err != nil {
		return false, refusal{err}
	}
	// An invalid key ID could be that of an existing user or group, so this precedes the comparison.
	if err := validateImportedKey(k); err != nil {
		return false, refusal{err}
	}
	if err := d.checkSharedUserName(k); err != nil {
		return false, refusal{err}
	}
	if d.existing[k.ID] {
		if err := d.compareExisting(k); err != nil {
			return false, err
		}
		d.markAdmitted(k)
		return false, nil
	}

	if err := d.checkLimits(k); err != nil {
		return false, refusal{err}
	}
	if err := d.checkNamesake(k); err != nil {
		return false, refusal{err}
	}
	if err := d.checkNameReuse(k); err != nil {
		return false, err
	}
	d.markAdmitted(k)
	d.kindCounts[k.Kind()]++
	d.keyCounts[k.Parent]++
	return true, nil
}

func (d *importDestination) markAdmitted(k identity.Key) {
	d.admitted[k.ID] = true
	if k.Kind() == identity.KindGroup {
		d.groups = append(d.groups, k)
	}
}

// compareExisting refuses an entry that exists with other settings, or with access of its own. MinIO's keys would
// otherwise inherit the permissions of an existing user or group of the same name. An existing entry may be disabled or
// expire earlier, which gives nobody access.
func (d *importDestination) compareExisting(k identity.Key) error {
	var differences []string
	add := func(differs bool, name string) {
		if differs {
			differences = append(differences, name)
		}
	}

	if k.Parent == "" {
		var old peopleapi.Identity
		if err := app.Call(d.app, admin.GetIdentity.For(string(k.ID)), nil, &old); err != nil {
			return err
		}
		d.keyCounts[k.ID] = len(old.Keys)
		add(old.Policy != k.Policy, "policy")
		add(!slices.Equal(old.Groups, peopleapi.NamesOf(k.Groups)) || len(old.ClaimedGroups) > 0, "groups")
		add(len(old.Trust) > 0, "trust rules")
		add(old.Password, "password")
		add(!old.InvitedUntil.IsZero(), "invitation")
		add(old.Scope != "", "scope")
		add(old.CreateBuckets, "permission to create buckets")
		add(old.EnableObjectLock, "permission to enable object lock")
	} else {
		var old accessapi.Key
		if err := app.Call(d.app, admin.GetKeySecret.For(string(k.ID)), nil, &old); err != nil {
			return err
		}
		// The expiry was sent as a duration, so it has shifted by the difference between the clocks.
		expiresInTime := k.Expires.IsZero() || (!old.Expires.IsZero() && old.Expires.Sub(k.Expires) < 15*time.Minute)
		add(!expiresInTime, "expiry")
		add(old.Secret != k.Secret, "secret")
		add(!old.OldSecretExpires.IsZero(), "previous secret")
		add(old.User != k.Parent.Name(), "user")
		add(old.Limit != k.Limit, "limit")
	}
	add(k.Disabled && !d.disabled[k.ID], "not disabled")
	for _, name := range d.bucketsOf[k.ID] {
		differences = append(differences, "access to bucket "+name)
	}

	if len(differences) > 0 {
		return refusal{fmt.Errorf("it exists here with other settings (%s)", strings.Join(differences, ", "))}
	}
	return nil
}

// listGrantees returns the IDs to which a bucket gives access, through a grant or by name in its policy. The owner of a
// place has a grant too.
func listGrantees(b bucketapi.Bucket) []string {
	var ids []string
	for _, g := range b.Grants {
		ids = append(ids, g.Key)
	}
	if len(b.Policy) > 0 {
		p := policy.ParseOrDenyAll(b.Name, string(b.Policy))
		for _, id := range p.AccessKeys() {
			if !p.NamesAccessKey(id) { // only a Deny names it
				continue
			}
			ids = append(ids, id)
			if !strings.Contains(id, "/") { // a bare name, as from an ARN, stands for both a key and a user
				ids = append(ids, string(identity.UserID(id)))
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// validateImportedKey checks the ID and the secret of an access key. It accepts every user and group.
func validateImportedKey(k identity.Key) error {
	if k.Parent == "" {
		return nil
	}
	if err := accessapi.ValidateNewKey(newKeyRequest(k)); err != nil {
		return errors.New(route.ToError(err).Message)
	}
	return nil
}

// checkLimits applies the cluster's limits to a new entry. Its policy and a user's or group's name are already valid.
func (d *importDestination) checkLimits(k identity.Key) error {
	if k.Parent != "" {
		if d.keyCounts[k.Parent] >= identity.ChildrenMax {
			return fmt.Errorf("a user can have at most %d access keys and share links", identity.ChildrenMax)
		}
		return nil
	}

	switch kind := k.Kind(); {
	case kind == identity.KindUser && d.kindCounts[kind] >= identity.UsersMax:
		return fmt.Errorf("a cluster can have at most %d users", identity.UsersMax)
	case kind == identity.KindGroup && d.kindCounts[kind] >= identity.GroupsMax:
		return fmt.Errorf("a cluster can have at most %d groups", identity.GroupsMax)
	case len(k.Groups) > identity.MembershipsMax:
		return fmt.Errorf("a user can belong to at most %d groups", identity.MembershipsMax)
	}
	return nil
}

// checkNamesake refuses a new user who would share the statements of bucket policies with an existing access key of the
// same name, and the reverse.
func (d *importDestination) checkNamesake(k identity.Key) error {
	namesake := identity.UserID(string(k.ID))
	if k.Kind() == identity.KindUser {
		namesake = identity.KeyID(k.ID.Name())
	}
	if buckets := d.bucketsOf[k.ID]; d.existing[namesake] && len(buckets) > 0 {
		return fmt.Errorf("the policy of bucket %s would give it the access of %s, which exists here and has the "+
			"same ARN", buckets[0], namesake)
	}
	return nil
}

// checkSharedUserName refuses a user who has the same aws:username as an access key that is not from MinIO, if a
// policy gives access by that name. A key that belongs to a user has that user's name instead of its own. An
// existing user is refused too, because MinIO's keys would inherit its access.
func (d *importDestination) checkSharedUserName(k identity.Key) error {
	localKey, isShared := d.localKeys[k.ID.Name()]
	if k.Kind() != identity.KindUser || !isShared {
		return nil
	}
	favorsName := func(p *policy.Policy) bool { return p.FavorsName(string(k.ID)) }
	if slices.ContainsFunc(d.bucketPolicies, favorsName) || d.isFavoredByImport(k) {
		return fmt.Errorf("a policy may give it the access of the key %s, which exists here and has the same "+
			"aws:username", localKey)
	}
	return nil
}

// isFavoredByImport reports whether an entry's policy, or that of any admitted group, favors its name.
func (d *importDestination) isFavoredByImport(k identity.Key) bool {
	favorsName := func(holder identity.Key) bool {
		return policy.ParseIdentityOrDenyAll(holder.Policy).FavorsName(string(k.ID))
	}
	return favorsName(k) || slices.ContainsFunc(d.groups, favorsName)
}

// checkNameReuse leaves out a new entry with the name of a deleted one, unless the operator has confirmed that. The
// node would refuse it, but a preview must show that too, and the other entries must still be imported.
func (d *importDestination) checkNameReuse(k identity.Key) error {
	if d.reuseNames {
		return nil
	}
	var reuse accessapi.NameReuse
	if err := app.Call(d.app, admin.GetNameReuse.For(string(k.ID)), nil, &reuse); err != nil {
		return err
	}
	if !reuse.Deleted {
		return nil
	}

	if len(reuse.Policies) > 0 || d.isFavoredByImport(k) {
		return refusal{errors.New("its name was used before, and a policy would give it the access of the former " +
			"holder: if that is intended, add --reuse-names")}
	}
	return refusal{errors.New("its name was deleted here: to import it nevertheless, add --reuse-names")}
}

// importedValidityMax is within the longest validity of a key. MinIO also accepts dates such as the year 9999.
const importedValidityMax = 100 * 365 * 24 * time.Hour

func newKeyRequest(k identity.Key) accessapi.CreateKeyRequest {
	in := accessapi.CreateKeyRequest{
		ID:       string(k.ID),
		Secret:   k.Secret,
		Name:     k.Name,
		User:     k.Parent.Name(),
		Limit:    k.Limit,
		Disabled: k.Disabled,
	}
	if !k.Expires.IsZero() {
		in.ValidSeconds = max(1, int64(min(time.Until(k.Expires), importedValidityMax).Seconds()))
	}
	return in
}

func (c userImportCmd) createEntry(a *app.App, k identity.Key) error {
	if k.Parent != "" {
		in := newKeyRequest(k)
		in.ReuseName = c.ReuseNames
		in.AllowShortSecret = len(in.Secret) < identity.RecommendedSecretLength // applications keep their credentials
		return app.Call(a, admin.ImportKey, in, nil)
	}
	return app.Call(a, admin.CreateIdentity, peopleapi.CreateIdentityRequest{
		ID:         string(k.ID),
		QuotaBytes: new(int64), // imported users are not new, and may already have more than the default quota
		ReuseName:  c.ReuseNames,
		Policy:     &k.Policy,
		AddGroups:  peopleapi.NamesOf(k.Groups),
		Disabled:   &k.Disabled,
	}, nil)
}
