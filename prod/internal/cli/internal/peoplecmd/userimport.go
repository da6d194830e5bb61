package peoplecmd

import (
	"archive/zip"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/route"
	"granary/core/store/identity"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/minioiam"
)

type userImportCmd struct {
	File string `arg:"" help:"ZIP file written by mc admin cluster iam export."`
	Yes  bool   `help:"Import. Without this, only show what would be imported."`
}

// userImportResult is the --json output of granary user import.
type userImportResult struct {
	DryRun   bool                `json:"dry_run"`
	Imported []string            `json:"imported"`
	Omitted  []minioiam.Omission `json:"omitted"`
}

// Run imports the groups, users and service accounts of MinIO. It changes nothing that exists, and can be repeated.
func (c userImportCmd) Run(a *app.App) error {
	archive, err := zip.OpenReader(c.File)
	if err != nil {
		return app.UsageError(fmt.Errorf("read %s: %w", c.File, err))
	}
	defer archive.Close()

	plan, err := minioiam.Convert(&archive.Reader, time.Now())
	if err != nil {
		return app.UsageError(fmt.Errorf("read %s: %w", c.File, err))
	}

	result := userImportResult{DryRun: !c.Yes, Imported: []string{},
		Omitted: append([]minioiam.Omission{}, plan.Omitted...)}
	imported := map[identity.KeyID]bool{}
	for _, k := range plan.Entries {
		refusal := minioiam.CheckDependencies(k, imported)
		if refusal == nil {
			if refusal, err = c.importEntry(a, k); err != nil {
				return fmt.Errorf("import %s: %w; repeat the command to continue", k.ID, err)
			}
		}
		imported[k.ID] = refusal == nil
		if refusal == nil {
			result.Imported = append(result.Imported, string(k.ID))
		} else {
			result.Omitted = append(result.Omitted, minioiam.Omission{Name: string(k.ID), Reason: refusal.Error()})
		}
	}
	return a.PrintResult(result, func() { printUserImport(a, result) })
}

func printUserImport(a *app.App, r userImportResult) {
	verb := map[bool]string{true: "would import", false: "imported"}[r.DryRun]
	for _, id := range r.Imported {
		a.Printf("%s %s\n", verb, id)
	}
	for _, o := range r.Omitted {
		a.Printf("left out %s: %s\n", o.Name, o.Reason)
	}
	a.Printf("\n%s %d, left out %d\n", verb, len(r.Imported), len(r.Omitted))
	if r.DryRun {
		a.Printf("Nothing was changed. To import, add --yes.\n")
	}
}

// errExistsDifferently protects an existing user, whose permissions MinIO's keys of the same name would inherit.
var errExistsDifferently = errors.New("it exists here with other settings")

// importEntry creates a group, a user or an access key, unless an equal one exists. refusal is the reason for leaving
// the entry out, and err a failure that ends the import.
func (c userImportCmd) importEntry(a *app.App, k identity.Key) (refusal, err error) {
	var groups []string
	for _, id := range k.Groups {
		groups = append(groups, id.Name())
	}

	var same bool
	if k.Parent == "" {
		var old peopleapi.Identity
		err = app.Call(a, admin.GetIdentity.For(string(k.ID)), nil, &old)
		same = old.Policy == k.Policy && slices.Equal(old.Groups, groups) && len(old.Trust) == 0 &&
			old.Scope == "" && !old.CreateBuckets && !old.EnableObjectLock && (old.Disabled || !k.Disabled)
	} else {
		var old accessapi.Key
		err = app.Call(a, admin.GetKeySecret.For(string(k.ID)), nil, &old)
		same = old.Secret == k.Secret && old.User == k.Parent.Name() && old.Limit == k.Limit &&
			(old.Disabled || !k.Disabled)
	}

	switch e, _ := errors.AsType[*route.Error](err); {
	case err == nil && !same:
		return errExistsDifferently, nil
	case e == nil || e.Status != http.StatusNotFound:
		return nil, err
	case !c.Yes:
		return nil, nil
	case k.Parent == "":
		err = app.Call(a, admin.CreateIdentity, peopleapi.CreateIdentityRequest{ID: string(k.ID),
			QuotaBytes:     new(int64), // imported users are not new, and may already have more than the default quota
			IdentityChange: peopleapi.IdentityChange{Policy: &k.Policy, AddGroups: groups, Disabled: &k.Disabled}}, nil)
	default:
		in := accessapi.CreateKeyRequest{ID: string(k.ID), Secret: k.Secret, Name: k.Name, User: k.Parent.Name(),
			Limit: k.Limit, Disabled: k.Disabled}
		if !k.Expires.IsZero() {
			in.ValidSeconds = max(1, int64(time.Until(k.Expires).Seconds()))
		}
		err = app.Call(a, admin.ImportKey, in, nil)
	}
	if e, _ := errors.AsType[*route.Error](err); e != nil &&
		(e.Status == http.StatusBadRequest || e.Code == "limit_reached" || e.Code == "key_exists") {
		return errors.New(e.Message), nil
	}
	return nil, err
}
