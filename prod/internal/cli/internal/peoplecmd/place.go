package peoplecmd

import (
	"errors"

	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// Place holds the subcommands of granary place.
type Place struct {
	Create placeCreateCmd `cmd:"" help:"Create a private place for a user, or a shared one for a group."`
	Trash  placeTrash     `cmd:"" help:"Manage the trash, which keeps deleted and replaced files for 30 days."`
}

type placeCreateCmd struct {
	Owner string    `arg:"" help:"user/NAME or group/NAME."`
	Quota *app.Size `placeholder:"SIZE" help:"Size limit, such as 500G. Default: the user's, or the default quota."`
	Name  string    `placeholder:"BUCKET" help:"Name of the bucket. Default: the name of the user or group."`
}

// Run creates a place, or changes the quota of one that exists.
func (c placeCreateCmd) Run(a *app.App) error {
	in := peopleapi.Place{Owner: c.Owner, Bucket: c.Name}
	if c.Quota != nil {
		if *c.Quota == 0 {
			return app.UsageError(errors.New("--quota: a place needs a quota greater than zero"))
		}
		in.QuotaBytes = int64(*c.Quota)
	}
	return app.CallAndPrint(a, admin.CreatePlace, in,
		func(p peopleapi.Place) { a.Printf("%s can read and write in %s\n", p.Owner, formatPlace(p)) })
}

func formatPlace(p peopleapi.Place) string {
	text := "bucket " + p.Bucket + ", with " + describeQuota(p.QuotaBytes)
	if p.TrashDays == 0 {
		return text + " and no trash (to add one: granary place trash enable " + p.Bucket + ")"
	}
	return text + " and a trash"
}

func describeQuota(bytes int64) string {
	if bytes == 0 {
		return "no quota"
	}
	return "a quota of " + display.Size(bytes)
}

type defaultQuotaCmd struct {
	Size *app.Size `arg:"" optional:"" help:"New default, such as 50G; 0 means no quota."`
}

// Run shows or sets the default quota.
func (c defaultQuotaCmd) Run(a *app.App) error {
	show := func(q peopleapi.DefaultQuota) { a.Printf("new users get %s\n", describeQuota(q.QuotaBytes)) }
	if c.Size == nil {
		return app.CallAndPrint(a, admin.GetDefaultQuota, nil, show)
	}
	return app.CallAndPrint(a, admin.SetDefaultQuota, peopleapi.DefaultQuota{QuotaBytes: int64(*c.Size)}, show)
}
