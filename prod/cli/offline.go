package cli

import (
	"errors"
	"fmt"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
)

type bucketOfflineReadsCmd struct {
	Name     string        `arg:"" help:"Bucket name."`
	MaxAge   *durationFlag `placeholder:"TIME" help:"How long a cut-off node serves reads, such as 3d."`
	Listings bool          `help:"Also serve listings. Sync tools may delete files that a stale listing lacks."`
	Disable  bool          `help:"Disable offline reads."`
}

// Run shows or changes a bucket's setting for offline reads.
func (c bucketOfflineReadsCmd) Run(a *app) error {
	var in bucketapi.OfflineReads
	switch {
	case c.Disable && (c.MaxAge != nil || c.Listings):
		return usageError{errors.New("--disable cannot be combined with --max-age or --listings")}
	case c.MaxAge != nil:
		in = bucketapi.OfflineReads{MaxAgeSeconds: c.MaxAge.seconds(), Listings: c.Listings}
	case c.Listings:
		return usageError{errors.New("--listings requires --max-age")}
	case !c.Disable:
		return callAndPrint(a, admin.GetBucket.For(c.Name), nil, a.printOfflineReads)
	}
	return callAndPrint(a, admin.SetOfflineReads.For(c.Name), in, a.printOfflineReads)
}

func (a *app) printOfflineReads(b bucketapi.Bucket) {
	if b.OfflineReads.MaxAgeSeconds == 0 {
		a.printf("Offline reads of %s are disabled.\n", b.Name)
		return
	}
	a.printf("A node that is cut off serves %s.\n", formatOfflineReads(b.OfflineReads))
	a.printf("A revoked access key can read %s at such a node for the same time.\n", b.Name)
}

func formatOfflineReads(o bucketapi.OfflineReads) string {
	const day = 24 * 60 * 60
	age := (time.Duration(o.MaxAgeSeconds) * time.Second).String()
	if o.MaxAgeSeconds%day == 0 {
		age = formatCount(int(o.MaxAgeSeconds/day), "day")
	}
	if o.Listings {
		return fmt.Sprintf("objects and listings for up to %s", age)
	}
	return fmt.Sprintf("objects, but no listings, for up to %s", age)
}
