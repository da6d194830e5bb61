package bucketcmd

import (
	"cmp"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// PrintSpaceUsage prints the space usage of one bucket or of all buckets. If the usage is unknown, u is nil and
// usageErr gives the reason.
func PrintSpaceUsage(a *app.App, u *bucketapi.Usage, usageErr string) {
	if usageErr != "" {
		a.Printf("stored   unknown: %s\n", usageErr)
	}
	if u == nil {
		return
	}
	a.Printf("stored   %s, %s\n", display.Count(int(u.Objects), "object"), display.Size(u.Bytes))
	if u.Versions > 0 {
		a.Printf("versions %d, including delete markers\n", u.Versions)
	}
	if u.Uploads > 0 || u.UploadBytes > 0 {
		a.Printf("uploads  %d in progress, %s\n", u.Uploads, display.Size(u.UploadBytes))
	}
	if u.Items > 0 {
		a.Printf("K2V      %s, %s\n", display.Count(int(u.Items), "item"), display.Size(u.ItemBytes))
	}
}

// printBucketUsage prints a bucket's space usage, including the size charged against quotas.
func printBucketUsage(a *app.App, b bucketapi.Bucket) {
	PrintSpaceUsage(a, b.Usage, b.UsageError)
	if u := b.Usage; u != nil && u.TrashBytes != nil {
		a.Printf("charged  %s against the quota, and %s against the equal allowance of the trash\n",
			display.Size(u.ChargedBytes), display.Size(*u.TrashBytes))
	} else if u != nil && u.MetadataBytes > 0 {
		a.Printf("charged  %s against quotas, including %s of metadata\n", display.Size(u.ChargedBytes),
			display.Size(u.MetadataBytes))
	}
}

type bucketQuotaCmd struct {
	Name    string    `arg:"" help:"Bucket name."`
	Size    *app.Size `placeholder:"SIZE" help:"Maximum size, such as 500G; 0 removes the limit."`
	Objects *int64    `placeholder:"N" help:"Maximum number of objects; 0 removes the limit."`
}

// Run shows or sets a bucket's quota.
func (c bucketQuotaCmd) Run(a *app.App) error {
	in := bucketapi.SetQuotaRequest{Bytes: (*int64)(c.Size), Objects: c.Objects}

	printUsage := func(b bucketapi.Bucket) {
		printBucketUsage(a, b)
		a.Printf("quota    %s\n", cmp.Or(display.Quota(b.Quota), "none"))
	}

	if c.Size == nil && c.Objects == nil {
		return app.CallAndPrint(a, admin.GetBucket.For(c.Name), nil, printUsage)
	}
	return app.CallAndPrint(a, admin.SetQuota.For(c.Name), in, printUsage)
}
