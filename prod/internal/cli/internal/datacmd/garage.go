package datacmd

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/bucketcmd"
	"granary/prod/internal/importer"
	"granary/prod/internal/outbound"
)

// importGarageKeys imports the Garage access keys that have permissions on the imported buckets, together
// with those permissions.
func (imp Import) importGarageKeys(a *app.App, moves []importer.BucketTask) error {
	if imp.GarageAdmin == "" {
		return nil
	}
	g := importer.GarageAdminClient{HTTP: outbound.NewHTTPClient(), URL: imp.GarageAdmin,
		Token: a.Getenv("GARAGE_ADMIN_TOKEN")}
	if g.Token == "" {
		return app.UsageError(errors.New("--garage-admin requires a Garage admin token in GARAGE_ADMIN_TOKEN"))
	}

	keys, err := g.Keys(a.Ctx)
	if err != nil {
		return err
	}

	own := slices.IndexFunc(keys, func(k importer.GarageKey) bool { return k.ID == imp.Key })
	if own < 0 {
		return fmt.Errorf("the Garage cluster at %s has no key %s: --garage-admin must be the admin API of the source",
			g.URL, imp.Key)
	}

	bucketNames := map[string][]string{}
	for _, m := range moves {
		id := keys[own].BucketID(m.From.(*importer.Bucket).Name)
		bucketNames[id] = append(bucketNames[id], m.To.Name)
	}

	for _, k := range keys {
		if err := importGarageKey(a, k, bucketNames); err != nil {
			return fmt.Errorf("import key %s: %w", k.ID, err)
		}
	}
	return nil
}

// importGarageKey imports one access key and its grants. bucketNames maps a Garage bucket ID to the names
// under which that bucket is imported.
func importGarageKey(a *app.App, k importer.GarageKey, bucketNames map[string][]string) error {
	report := func(format string, args ...any) {
		fmt.Fprintf(a.Err, "key %s %q: %s\n", k.ID, k.Name, fmt.Sprintf(format, args...))
	}
	in := accessapi.CreateKeyRequest{ID: k.ID, Secret: k.Secret, Name: k.Name,
		CreateBuckets: k.Permissions.CreateBucket}
	if !k.Expiration.IsZero() {
		in.ValidSeconds = int64(time.Until(k.Expiration).Seconds())
		if in.ValidSeconds <= 0 {
			report("skipped: expired")
			return nil
		}
	}

	grants := slices.DeleteFunc(slices.Clone(k.Buckets), func(b importer.GarageGrant) bool {
		return bucketNames[b.ID] == nil || !b.Permissions.Read && !b.Permissions.Write && !b.Permissions.Owner
	})
	if len(grants) == 0 {
		report("skipped: no permissions on the imported buckets")
		return nil
	}

	if err := app.Call(a, admin.ImportKey, in, nil); err != nil {
		return err
	}
	for _, b := range grants {
		p := b.Permissions
		grant := bucketapi.Grant{Key: k.ID, Read: p.Read, Write: p.Write, Owner: p.Owner}
		for _, name := range bucketNames[b.ID] {
			if err := app.Call(a, admin.GrantPermissions.For(name), grant, nil); err != nil {
				return err
			}
			report("granted on %s: %s", name, bucketcmd.FormatPermissions(grant))
		}
		for _, alias := range slices.Concat(b.GlobalAliases, b.LocalAliases) {
			if !slices.Contains(bucketNames[b.ID], alias) {
				report("bucket %q was imported as %s", alias, bucketNames[b.ID][0])
			}
		}
	}
	return nil
}
