package bucketcmd

import (
	"errors"
	"fmt"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

type bucketOfflineReadsCmd struct {
	Name     string        `arg:"" help:"Bucket name."`
	MaxAge   *app.Duration `placeholder:"TIME" help:"How long a cut-off node serves reads, such as 3d."`
	Listings bool          `help:"Also serve listings. Sync tools may delete files that a stale listing lacks."`
	Disable  bool          `help:"Disable offline reads."`
}

// Run shows or changes a bucket's setting for offline reads.
func (c bucketOfflineReadsCmd) Run(a *app.App) error {
	var in bucketapi.OfflineReads
	switch {
	case c.Disable && (c.MaxAge != nil || c.Listings):
		return app.UsageError(errors.New("--disable cannot be combined with --max-age or --listings"))
	case c.MaxAge != nil:
		in = bucketapi.OfflineReads{MaxAgeSeconds: c.MaxAge.Seconds(), Listings: c.Listings}
	case c.Listings:
		return app.UsageError(errors.New("--listings requires --max-age"))
	case !c.Disable:
		return app.CallAndShow(a, admin.GetBucket.For(c.Name), nil, printOfflineReads)
	}
	return app.CallAndShow(a, admin.SetOfflineReads.For(c.Name), in, printOfflineReads)
}

func printOfflineReads(a *app.App, b bucketapi.Bucket) {
	if b.OfflineReads.MaxAgeSeconds == 0 {
		a.Printf("Offline reads of %s are disabled.\n", b.Name)
		return
	}
	a.Printf("A node that is cut off serves %s.\n", FormatOfflineReads(b.OfflineReads))
	a.Printf("A revoked access key can read %s at such a node for the same time.\n", b.Name)
}

// FormatOfflineReads describes a bucket's setting for offline reads.
func FormatOfflineReads(o bucketapi.OfflineReads) string {
	const day = 24 * 60 * 60
	age := (time.Duration(o.MaxAgeSeconds) * time.Second).String()
	if o.MaxAgeSeconds%day == 0 {
		age = display.Count(int(o.MaxAgeSeconds/day), "day")
	}
	if o.Listings {
		return fmt.Sprintf("objects and listings for up to %s", age)
	}
	return fmt.Sprintf("objects, but no listings, for up to %s", age)
}
