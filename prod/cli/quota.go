package cli

import (
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/prod/config"
)

// printSpaceUsage prints the space usage of one bucket or of all buckets. If the usage is unknown, u is nil and
// usageErr gives the reason.
func (a *app) printSpaceUsage(u *bucketapi.Usage, usageErr string) {
	if usageErr != "" {
		a.printf("stored   unknown: %s\n", usageErr)
	}
	if u == nil {
		return
	}
	a.printf("stored   %s, %s\n", formatCount(int(u.Objects), "object"), formatSize(u.Bytes))
	if u.Versions > 0 {
		a.printf("versions %d, including delete markers\n", u.Versions)
	}
	if u.Uploads > 0 || u.UploadBytes > 0 {
		a.printf("uploads  %d in progress, %s\n", u.Uploads, formatSize(u.UploadBytes))
	}
	if u.Items > 0 {
		a.printf("K2V      %s, %s\n", formatCount(int(u.Items), "item"), formatSize(u.ItemBytes))
	}
}

// printBucketUsage prints a bucket's space usage, including the size charged against quotas.
func (a *app) printBucketUsage(b bucketapi.Bucket) {
	a.printSpaceUsage(b.Usage, b.UsageError)
	if u := b.Usage; u != nil && u.MetadataBytes > 0 {
		a.printf("charged  %s against quotas, including %s of metadata\n", formatSize(u.ChargedBytes),
			formatSize(u.MetadataBytes))
	}
}

func (a *app) printQuota(q bucketapi.Quota) {
	if text := formatQuota(q); text != "" {
		a.printf("quota    %s\n", text)
	}
}

func formatQuota(q bucketapi.Quota) string {
	var list []string
	if q.Objects > 0 {
		list = append(list, formatCount(int(q.Objects), "object"))
	}
	if q.Bytes > 0 {
		list = append(list, formatSize(q.Bytes))
	}
	return strings.Join(list, ", ")
}

type bucketQuotaCmd struct {
	Name    string  `arg:"" help:"Bucket name."`
	Size    *string `placeholder:"SIZE" help:"Maximum size, such as 500G; 0 removes the limit."`
	Objects *int64  `placeholder:"N" help:"Maximum number of objects; 0 removes the limit."`
}

// Run shows or sets a bucket's quota.
func (c bucketQuotaCmd) Run(a *app) error {
	in := bucketapi.SetQuotaRequest{Objects: c.Objects}
	if c.Size != nil {
		size, err := config.ParseSize(*c.Size)
		if err != nil {
			return usageError{err}
		}
		in.Bytes = (*int64)(&size)
	}
	printUsage := func(b bucketapi.Bucket) {
		a.printBucketUsage(b)
		a.printQuota(b.Quota)
		if b.Quota == (bucketapi.Quota{}) {
			a.printf("quota    none\n")
		}
	}
	if c.Size == nil && c.Objects == nil {
		return callAndPrint(a, admin.GetBucket.For(c.Name), nil, printUsage)
	}
	return callAndPrint(a, admin.SetQuota.For(c.Name), in, printUsage)
}

type keyQuotaCmd struct {
	ID   string `arg:"" help:"Access key ID or name."`
	Size string `arg:"" help:"Maximum total size, such as 500G; 0 removes the limit."`
}

// Run limits the total size of the buckets that an access key owns.
func (c keyQuotaCmd) Run(a *app) error {
	size, err := config.ParseSize(c.Size)
	if err != nil {
		return usageError{err}
	}
	return callAndPrint(a, admin.SetKeyQuota.For(c.ID), accessapi.SetKeyQuotaRequest{Bytes: int64(size)},
		func(k accessapi.Key) {
			if k.QuotaBytes == 0 {
				a.printf("key %s has no quota\n", formatKey(k.Name, k.ID))
				return
			}
			a.printf("the buckets owned by key %s are limited to %s in total\n", formatKey(k.Name, k.ID),
				formatSize(k.QuotaBytes))
		})
}
