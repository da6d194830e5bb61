package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/s3/policy"
)

type bucketPublicCmd struct {
	Name   string `arg:"" help:"Bucket name."`
	Prefix string `placeholder:"PREFIX" help:"Limit public access to this key prefix."`
	List   bool   `help:"Also allow anonymous listing."`
}

// Run allows anonymous reads of a bucket or prefix.
func (c bucketPublicCmd) Run(a *app) error {
	return changeSettings(a, admin.MakePublic.For(c.Name), bucketapi.PublicPrefix{Prefix: c.Prefix, List: c.List},
		publicView)
}

type bucketPrivateCmd struct {
	Name   string `arg:"" help:"Bucket name."`
	Prefix string `placeholder:"PREFIX" help:"Revoke only the access granted for this prefix."`
}

// Run removes public access from a bucket's policy. Without a prefix, it also disables ACLs.
func (c bucketPrivateCmd) Run(a *app) error {
	return changeSettings(a, admin.MakePrivate.For(c.Name), bucketapi.MakePrivateRequest{Prefix: c.Prefix,
		All: c.Prefix == ""}, publicView, aclsView)
}

type bucketACLsCmd struct {
	Name    string `arg:"" help:"Bucket name."`
	Enable  bool   `xor:"change" required:"" help:"Let S3 clients make objects public with the ACL public-read."`
	Disable bool   `xor:"change" required:"" help:"Reject new public ACLs, and ignore existing ones."`

	PublicList *bool `help:"Set the bucket's own ACL, which lets everybody list it; =false reverses that."`
}

// Run enables or disables the ACLs of a bucket and its objects.
func (c bucketACLsCmd) Run(a *app) error {
	in := bucketapi.SetACLsRequest{Enabled: c.Enable, PublicList: c.PublicList}
	return changeSettings(a, admin.SetACLs.For(c.Name), in, aclsView)
}

type bucketPolicyCmd struct {
	Name   string `arg:"" help:"Bucket name."`
	Set    string `xor:"change" placeholder:"FILE" help:"Set the policy from a JSON file."`
	Delete bool   `xor:"change" help:"Delete the policy."`
}

// Run shows, sets or deletes a bucket policy.
func (c bucketPolicyCmd) Run(a *app) error {
	var b bucketapi.Bucket
	var err error
	if c.Set != "" || c.Delete {
		var in bucketapi.SetPolicyRequest
		if in.Policy, err = readPolicy(c.Name, c.Set); err != nil {
			return err
		}
		err = callAdmin(a, admin.SetPolicy.For(c.Name), in, &b)
	} else {
		err = callAdmin(a, admin.GetBucket.For(c.Name), nil, &b)
	}
	if err != nil {
		return err
	}
	return a.printResult(b.Policy, func() {
		var text bytes.Buffer
		if len(b.Policy) == 0 || json.Indent(&text, b.Policy, "", "  ") != nil {
			text.WriteString("no bucket policy: only key permissions apply; see granary bucket info")
		}
		a.printf("%s\n", text.String())
	})
}

// readPolicy reads and validates a bucket policy file. It returns nil if file is empty.
func readPolicy(bucket, file string) (json.RawMessage, error) {
	if file == "" {
		return nil, nil
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, usageError{err}
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, policy.SizeMax+1))
	if err == nil {
		_, err = policy.Parse(bucket, string(text))
	}
	if err != nil {
		return nil, usageError{fmt.Errorf("file %s: %w", file, err)}
	}
	return text, nil
}

type accessExplainCmd struct {
	Key    string `arg:"" help:"Access key ID or name, user/NAME, role/NAME, or - for an anonymous request."`
	Action string `arg:"" help:"Policy action, such as s3:GetObject or s3:ListBucket."`
	Where  string `arg:"" name:"bucket/key" help:"Bucket or object to access."`
	From   string `placeholder:"ADDRESS" help:"Source IP address of the request."`
	TLS    bool   `name:"tls" help:"Assume that the request uses TLS."`
	Prefix string `placeholder:"PREFIX" help:"Prefix of a list request."`

	SessionPolicy string `placeholder:"FILE" help:"JSON file with the policy of temporary credentials."`
}

// Run reports whether an S3 request with the given access key, action and resource would be allowed, and
// which grant, policy statement or ACL decides it.
func (c accessExplainCmd) Run(a *app) error {
	name, object, _ := strings.Cut(c.Where, "/")
	in := accessapi.AccessQuery{Action: c.Action, Object: object, From: c.From, TLS: c.TLS, Prefix: c.Prefix}
	if c.Key != "-" {
		in.Key = c.Key
	}
	var err error
	if in.SessionPolicy, err = readIdentityPolicy(c.SessionPolicy); err != nil {
		return err
	}
	return callAndPrint(a, admin.ExplainAccess.For(name), in, func(d accessapi.AccessDecision) {
		if d.Allowed {
			a.printf("allowed by %s\n", escapeTerminalLine(d.Rule))
			return
		}
		a.printf("denied: %s\n", escapeTerminalLine(d.Rule))
		if d.Warning != "" {
			a.printf("warning: %s\n", escapeTerminalLine(d.Warning))
		}
	})
}
