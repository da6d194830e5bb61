package bucketcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/s3/policy"
	"granary/core/store/object"
	"granary/prod/internal/backup/contents"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/system/parallel"
	"granary/prod/textfile"
)

type bucketPublicCmd struct {
	Name   string `arg:"" help:"Bucket name."`
	Prefix string `placeholder:"PREFIX" help:"Limit public access to this key prefix."`
	List   bool   `help:"Also allow anonymous listing."`
}

// Run allows anonymous reads of a bucket or prefix.
func (c bucketPublicCmd) Run(a *app.App) error {
	return changeSettings(a, admin.MakePublic.For(c.Name), bucketapi.PublicPrefix{Prefix: c.Prefix, List: c.List},
		publicView)
}

type bucketPrivateCmd struct {
	Name   string `arg:"" help:"Bucket name."`
	Prefix string `placeholder:"PREFIX" help:"Revoke only the access granted for this prefix."`
}

// Run removes public access from a bucket's policy. Without a prefix, it also disables ACLs.
func (c bucketPrivateCmd) Run(a *app.App) error {
	return changeSettings(a, admin.MakePrivate.For(c.Name), bucketapi.MakePrivateRequest{
		Prefix: c.Prefix,
		All:    c.Prefix == "",
	}, publicView, aclsView)
}

type bucketACLsCmd struct {
	Name    string `arg:"" help:"Bucket name."`
	Enable  bool   `xor:"change" required:"" help:"Let S3 clients make objects public with the ACL public-read."`
	Disable bool   `xor:"change" required:"" help:"Reject new public ACLs, and ignore existing ones."`

	PublicList *bool `help:"Set the bucket's own ACL, which lets everybody list it; =false reverses that."`
	Yes        bool  `help:"Confirm that objects with an earlier public ACL become public again."`
}

// Run enables or disables the ACLs of a bucket and its objects.
func (c bucketACLsCmd) Run(a *app.App) error {
	if c.Enable && !c.Yes {
		if err := c.confirmDormantACLs(a); err != nil {
			return err
		}
	}
	in := bucketapi.SetACLsRequest{Enabled: c.Enable, PublicList: c.PublicList}
	return changeSettings(a, admin.SetACLs.For(c.Name), in, aclsView)
}

// confirmDormantACLs asks for consent if a version has kept a public ACL while ACLs were disabled.
func (c bucketACLsCmd) confirmDormantACLs(a *app.App) error {
	server, err := a.NewAdminClient()
	if err != nil {
		return err
	}
	var b bucketapi.Bucket
	if err := admin.GetBucket.For(c.Name).Call(a.Ctx, server, nil, &b); err != nil {
		return err
	}
	if b.ACLs {
		return nil
	}

	var public atomic.Pointer[string]
	errFound := errors.New("found")
	versions := contents.Bucket{Client: server, Name: b.Name}
	inspect := func(ctx context.Context, e contents.Entry) error {
		v, err := versions.Stat(ctx, e)
		if v.Header(object.HeaderACL) != "" {
			public.Store(&e.Key)
			return errFound
		}
		if errors.Is(err, contents.ErrGone) || errors.Is(err, contents.ErrEncrypted) { // strangers cannot read those
			return nil
		}
		return err
	}
	err = parallel.ForEach(a.Ctx, versions.List(a.Ctx, ""), parallel.NoContent, inspect)
	if key := public.Load(); key != nil {
		return a.ConfirmPlan(false, "This command will:", []string{
			fmt.Sprintf("Let anybody read the objects that have kept an earlier public ACL, such as %q.", *key),
		})
	}
	var upload string
	if err == nil {
		upload, err = c.findUpload(a)
	}
	if upload != "" { // nothing shows its ACL
		return a.ConfirmPlan(false, "This command will:", []string{
			fmt.Sprintf("Apply any earlier public ACL of the incomplete uploads, such as %q.", upload),
		})
	}
	if err != nil {
		return fmt.Errorf("look for earlier public ACLs: %w. To enable ACLs whatever they publish, add --yes", err)
	}
	return nil
}

func (c bucketACLsCmd) findUpload(a *app.App) (key string, err error) {
	b, err := a.NewOperatorS3Client(c.Name, "")
	if err != nil {
		return "", err
	}
	return b.FindUpload(a.Ctx)
}

type bucketPolicyCmd struct {
	Name   string `arg:"" help:"Bucket name."`
	Set    string `xor:"change" placeholder:"FILE" help:"Set the policy from a JSON file."`
	Delete bool   `xor:"change" help:"Delete the policy."`
}

// Run shows, sets or deletes a bucket policy.
func (c bucketPolicyCmd) Run(a *app.App) error {
	var b bucketapi.Bucket
	var err error
	if c.Set != "" || c.Delete {
		var in bucketapi.SetPolicyRequest
		if in.Policy, err = ReadPolicy(c.Name, c.Set); err != nil {
			return err
		}
		err = app.Call(a, admin.SetPolicy.For(c.Name), in, &b)
	} else {
		err = app.Call(a, admin.GetBucket.For(c.Name), nil, &b)
	}
	if err != nil {
		return err
	}

	return a.PrintResult(b.Policy, func() {
		var text bytes.Buffer
		if len(b.Policy) == 0 || json.Indent(&text, b.Policy, "", "  ") != nil {
			text.WriteString("no bucket policy: only key permissions apply; see granary bucket info")
		}
		a.Printf("%s\n", text.String())
	})
}

// ReadPolicy reads and validates a bucket policy file. It returns nil if file is empty.
func ReadPolicy(bucket, file string) (json.RawMessage, error) {
	if file == "" {
		return nil, nil
	}
	text, err := textfile.Read(file, textfile.DocumentMax)
	if err != nil {
		return nil, app.UsageError(err)
	}
	if _, err := policy.Parse(bucket, string(text)); err != nil {
		return nil, app.ConfigError(fmt.Errorf("file %s: %w", file, err))
	}
	return text, nil
}
