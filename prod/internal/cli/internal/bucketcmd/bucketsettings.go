package bucketcmd

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/route"
	"granary/core/s3/policy"
	"granary/prod/internal/cli/internal/app"
)

// showSettings prints some of a bucket's settings.
func showSettings(a *app.App, name string, views ...settingView) error {
	return changeSettings(a, admin.GetBucket.For(name), nil, views...)
}

// changeSettings runs an operation that returns a bucket, and prints some of the bucket's settings.
func changeSettings[In any](a *app.App, op route.Operation[In, bucketapi.Bucket], in In, views ...settingView) error {
	return app.CallAndPrint(a, op, in, func(b bucketapi.Bucket) { printSettings(a, b, views...) })
}

// confirmOnRequest sends a change, and repeats it as confirmed if the node requires that and the operator agrees. yes
// is the flag --yes. It is not passed to the first request, because an earlier release may reject the field.
func confirmOnRequest(a *app.App, yes bool, send func(isConfirmed bool) error) error {
	err := send(false)
	e, ok := errors.AsType[*route.Error](err)
	if !ok || e.Code != route.CodeConfirmationRequired {
		return err
	}
	if yes || a.AskToContinue(e.Message) {
		return send(true)
	}
	e.Hint = "nothing was changed: confirm with --yes"
	return e
}

type bucketVersioningCmd struct {
	Name    string `arg:"" help:"Bucket name."`
	Enable  bool   `xor:"change" help:"Keep overwritten and deleted objects as versions."`
	Suspend bool   `xor:"change" help:"Stop creating versions. Writes and deletions then destroy a key's null version."`
}

// Run shows, enables or suspends a bucket's versioning.
func (c bucketVersioningCmd) Run(a *app.App) error {
	if !c.Enable && !c.Suspend {
		return showSettings(a, c.Name, versioningView)
	}
	return changeSettings(a, admin.SetVersioning.For(c.Name), bucketapi.SetVersioningRequest{Enabled: &c.Enable},
		versioningView)
}

type bucketLockCmd struct {
	Name       string    `arg:"" help:"Bucket name."`
	Compliance *app.Days `xor:"mode" placeholder:"DAYS" help:"Time in which nobody can delete a version, such as 30d."`
	Governance *app.Days `xor:"mode" placeholder:"DAYS" help:"The same, but bucket owners can bypass the retention."`

	NoDefaultRetention bool `xor:"mode" help:"Enable object lock, and retain only the versions that clients lock."`
	Yes                bool `help:"Confirm an irreversible change."`
}

// Run shows a bucket's object lock, or enables it and sets the default retention.
func (c bucketLockCmd) Run(a *app.App) error {
	var in bucketapi.SetObjectLockRequest
	switch {
	case c.Compliance != nil:
		in.Retention = bucketapi.Retention{Mode: "compliance", Days: int(*c.Compliance)}
	case c.Governance != nil:
		in.Retention = bucketapi.Retention{Mode: "governance", Days: int(*c.Governance)}
	case c.NoDefaultRetention:
	case c.Yes:
		return app.UsageError(errors.New("specify --compliance, --governance or --no-default-retention"))
	default:
		return showSettings(a, c.Name, versioningView, objectLockView)
	}

	return confirmOnRequest(a, c.Yes, func(isConfirmed bool) error {
		in.Confirm = c.Yes || isConfirmed
		return changeSettings(a, admin.SetObjectLock.For(c.Name), in, versioningView, objectLockView)
	})
}

type bucketBlockPublicCmd struct {
	Name    string `arg:"" help:"Bucket name."`
	Enable  bool   `xor:"change" help:"Reject new public policies, ACLs and links, and ignore existing ones."`
	Disable bool   `xor:"change" help:"Remove the block, so that public policies and ACLs take effect."`
}

// FullPublicAccessBlock returns a public access block with all options on or all off.
func FullPublicAccessBlock(on bool) policy.PublicAccessBlock {
	return policy.PublicAccessBlock{
		BlockPublicAcls:       on,
		IgnorePublicAcls:      on,
		BlockPublicPolicy:     on,
		RestrictPublicBuckets: on,
	}
}

// Run shows, sets or removes a bucket's public access block.
func (c bucketBlockPublicCmd) Run(a *app.App) error {
	if !c.Enable && !c.Disable {
		return showSettings(a, c.Name, blockPublicView, publicView)
	}
	return changeSettings(a, admin.SetPublicAccessBlock.For(c.Name), FullPublicAccessBlock(c.Enable),
		blockPublicView, publicView)
}

// DefaultIndexDocument is the index document of a website that specifies none.
const DefaultIndexDocument = "index.html"

type bucketWebsiteCmd struct {
	Name    string  `arg:"" help:"Bucket name."`
	Enable  bool    `help:"Serve the bucket's public objects as a website."`
	Index   string  `placeholder:"NAME" help:"Index document of each directory (default: index.html)."`
	Error   *string `placeholder:"KEY" help:"Error document; an empty value selects the plain error page."`
	Disable bool    `help:"Stop serving the website, and delete its redirect rules."`
}

// Run shows or changes a bucket's website configuration. Documents that are not specified are kept.
func (c bucketWebsiteCmd) Run(a *app.App) error {
	switch enable := c.Enable || c.Index != "" || c.Error != nil; {
	case enable && c.Disable:
		return app.UsageError(errors.New("--disable cannot be combined with --enable, --index or --error"))
	case c.Disable:
		return changeSettings(a, admin.DisableWebsite.For(c.Name), nil, websiteView, publicView)
	case !enable:
		return showSettings(a, c.Name, websiteView, publicView)
	}
	return editBucket(a, c.Name, func(b bucketapi.Bucket) error {
		now := cmp.Or(b.Website, &bucketapi.Website{})
		in := bucketapi.EditWebsiteRequest{Precondition: bucketapi.IfUnchanged(b.Website)}
		in.Index, in.Error = cmp.Or(c.Index, now.Index, DefaultIndexDocument), *cmp.Or(c.Error, &now.Error)
		return changeSettings(a, admin.EditWebsite.For(c.Name), in, websiteView, publicView)
	})
}

type bucketTagsCmd struct {
	Name   string   `arg:"" help:"Bucket name."`
	Tags   []string `arg:"" name:"key=value" optional:"" sep:"none" help:"Tags to set. Other tags are kept."`
	Remove []string `placeholder:"KEY" help:"Tags to remove."`
}

// Run shows, sets or removes tags of a bucket.
func (c bucketTagsCmd) Run(a *app.App) error {
	if len(c.Tags)+len(c.Remove) == 0 {
		return showSettings(a, c.Name, tagsView)
	}
	in := bucketapi.ChangeTagsRequest{Set: map[string]string{}, Remove: c.Remove}
	for _, tag := range c.Tags {
		key, value, ok := strings.Cut(tag, "=")
		if !ok {
			return app.UsageError(fmt.Errorf("tag %q: expected KEY=VALUE", tag))
		}
		in.Set[key] = value
	}
	return changeSettings(a, admin.ChangeTags.For(c.Name), in, tagsView)
}

type bucketEncryptionCmd struct {
	Name  string `arg:"" help:"Bucket name."`
	Block bool   `xor:"change" name:"block-sse-c" help:"Reject uploads with customer-provided keys."`
	Allow bool   `xor:"change" name:"allow-sse-c" help:"Accept them, which is the default."`
}

// Run shows or sets whether a bucket accepts SSE-C uploads.
func (c bucketEncryptionCmd) Run(a *app.App) error {
	if !c.Block && !c.Allow {
		return showSettings(a, c.Name, encryptionView)
	}
	return changeSettings(a, admin.SetEncryption.For(c.Name), bucketapi.SetEncryptionRequest{BlockSSEC: c.Block},
		encryptionView)
}
