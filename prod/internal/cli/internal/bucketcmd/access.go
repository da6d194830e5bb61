package bucketcmd

import (
	"bytes"
	"encoding/json"
	"fmt"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/s3/policy"
	"granary/prod/internal/cli/internal/app"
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
	return confirmOnRequest(a, c.Yes, func(isConfirmed bool) error {
		in := bucketapi.SetACLsRequest{Enabled: c.Enable, PublicList: c.PublicList, Confirm: isConfirmed}
		return changeSettings(a, admin.SetACLs.For(c.Name), in, aclsView)
	})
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
