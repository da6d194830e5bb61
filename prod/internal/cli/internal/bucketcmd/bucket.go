package bucketcmd

import (
	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/route"
	"granary/prod/internal/cli/internal/accesscmd"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

type bucketListCmd struct{}

// Run lists buckets.
func (bucketListCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.ListBuckets, nil, func(list []bucketapi.Bucket) {
		t := a.NewTable("BUCKET", "OWNER", "CREATED", "KEYS")
		for _, b := range list {
			t.AddRow(b.Name, accesscmd.FormatKey(b.OwnerName, b.Owner), display.Time(b.Created), len(b.Grants))
		}
		t.Flush("no buckets; create one with granary bucket create NAME")
	})
}

type bucketCreateCmd struct {
	Name  string `arg:"" help:"Bucket name: 3 to 63 lowercase letters, digits, hyphens and dots."`
	Owner string `placeholder:"KEY" help:"Access key that owns the bucket (default: the only key)."`
}

// Run creates a bucket.
func (c bucketCreateCmd) Run(a *app.App) error {
	in := bucketapi.CreateBucketRequest{Name: c.Name, Owner: c.Owner}
	return app.CallAndPrint(a, admin.CreateBucket, in, func(b bucketapi.Bucket) {
		a.Printf("created bucket %s, owned by key %s\n", b.Name, accesscmd.FormatKey(b.OwnerName, b.Owner))
	})
}

type bucketTransferCmd struct {
	Name  string `arg:"" help:"Bucket name."`
	Owner string `required:"" placeholder:"KEY" help:"Access key or user/NAME that gets the bucket and its usage."`
}

// Run gives a bucket to another owner.
func (c bucketTransferCmd) Run(a *app.App) error {
	var before bucketapi.Bucket
	if err := app.Call(a, admin.GetBucket.For(c.Name), nil, &before); err != nil {
		return err
	}
	in := bucketapi.TransferBucketRequest{Owner: c.Owner}
	return app.CallAndPrint(a, admin.TransferBucket.For(c.Name), in, func(b bucketapi.Bucket) {
		if b.Owner == before.Owner {
			a.Printf("bucket %s already belongs to %s, who has all permissions on it\n", b.Name,
				accesscmd.FormatKey(b.OwnerName, b.Owner))
			return
		}
		a.Printf("bucket %s now belongs to %s, and the former owner has lost its grant\nCheck the remaining access "+
			"with granary bucket info %[1]s\n", b.Name, accesscmd.FormatKey(b.OwnerName, b.Owner))
	})
}

type bucketInfoCmd struct {
	Name string `arg:"" help:"Bucket name."`
}

// Run shows a bucket's settings, usage and permissions.
func (c bucketInfoCmd) Run(a *app.App) error {
	return app.CallAndShow(a, admin.GetBucket.For(c.Name), nil, printBucket)
}

type bucketConsistencyCmd struct {
	Name  string `arg:"" help:"Bucket name."`
	Level string `arg:"" enum:"read-after-write,monotonic,eventual" help:"Consistency level: ${enum}."`
}

// Run sets a bucket's read consistency level.
func (c bucketConsistencyCmd) Run(a *app.App) error {
	return changeSettings(a, admin.SetConsistency.For(c.Name), bucketapi.SetConsistencyRequest{Level: c.Level},
		consistencyView)
}

// grantFlags holds the bucket, access key and permissions for bucket allow and bucket deny.
type grantFlags struct {
	Name   string `arg:"" help:"Bucket name."`
	Key    string `required:"" placeholder:"KEY" help:"Access key ID or name."`
	Read   bool   `help:"Get and list objects."`
	Write  bool   `help:"Put and delete objects."`
	Owner  bool   `help:"Delete the bucket and change its permissions."`
	Prefix string `placeholder:"PREFIX" help:"Limit to this key prefix, using the bucket policy."`

	DeleteVersions bool `help:"Delete versions permanently. Part of --write, unless it is denied."`
}

// GrantOperation grants or revokes permissions on a bucket.
type GrantOperation = route.ResourceOperation[bucketapi.Grant, bucketapi.Bucket]

func (g grantFlags) changeGrant(a *app.App, op GrantOperation) error {
	in := bucketapi.Grant{
		Key:            g.Key,
		Read:           g.Read,
		Write:          g.Write,
		Owner:          g.Owner,
		Prefix:         g.Prefix,
		DeleteVersions: g.DeleteVersions,
	}
	if g.DeleteVersions {
		return app.CallAndPrint(a, op.For(g.Name), in, func(b bucketapi.Bucket) {
			a.Printf("the policy of bucket %s %s key %s from deleting versions\n", b.Name,
				display.Choose(op == admin.GrantPermissions, "no longer keeps", "keeps"), g.Key)
		})
	}
	return app.CallAndShow(a, op.For(g.Name), in, printGrants)
}

type bucketAllowCmd struct{ grantFlags }

// Run grants an access key permissions on a bucket.
func (c bucketAllowCmd) Run(a *app.App) error { return c.changeGrant(a, admin.GrantPermissions) }

type bucketDenyCmd struct{ grantFlags }

// Run revokes an access key's permissions on a bucket.
func (c bucketDenyCmd) Run(a *app.App) error { return c.changeGrant(a, admin.RevokePermissions) }
