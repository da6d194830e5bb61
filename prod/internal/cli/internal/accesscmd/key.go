package accesscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/peopleapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/peoplecmd"
)

// FormatKey returns the name of an access key, or its ID if it has no name.
func FormatKey(name, id string) string { return app.EscapeTerminalLine(cmp.Or(name, id)) }

// FetchKeyNames returns the names of the access keys by ID, for display. It returns none if the request fails.
func FetchKeyNames(a *app.App) map[string]string {
	ctx, cancel := context.WithTimeout(a.Ctx, 2*time.Second) // a token waits for the lease of a cut-off node
	defer cancel()
	var keys []accessapi.Key
	if server, err := a.NewAdminClient(); err == nil {
		_ = admin.ListKeys.Call(ctx, server, nil, &keys)
	}
	names := map[string]string{}
	for _, k := range keys {
		names[k.ID] = k.Name
	}
	return names
}

type keyQuotaCmd struct {
	ID   string   `arg:"" help:"Access key ID or name."`
	Size app.Size `arg:"" help:"Maximum total size, such as 500G; 0 removes the limit."`
}

// Run limits the total size of the buckets that an access key owns.
func (c keyQuotaCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.SetKeyQuota.For(c.ID), accessapi.SetKeyQuotaRequest{Bytes: int64(c.Size)},
		func(k accessapi.Key) {
			if k.QuotaBytes == 0 {
				a.Printf("key %s has no quota\n", FormatKey(k.Name, k.ID))
				return
			}
			a.Printf("the buckets owned by key %s are limited to %s in total\n", FormatKey(k.Name, k.ID),
				display.Size(k.QuotaBytes))
		})
}

type keyListCmd struct{}

// Run lists access keys.
func (keyListCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.ListKeys, nil, func(list []accessapi.Key) {
		t := a.NewTable("KEY", "NAME", "CREATED", "EXPIRES", "CAN CREATE BUCKETS")
		for _, k := range list {
			t.AddRow(k.ID, k.Name, display.Time(k.Created), display.FormatExpiry(k.Expires),
				display.YesNo(k.CreateBuckets))
		}
		t.Flush("no access keys; create one with granary key create NAME")
	})
}

type keyCreateCmd struct {
	Name          string     `arg:"" optional:"" help:"Display name."`
	CreateBuckets bool       `help:"Allow the key to create buckets."`
	Expires       app.Expiry `placeholder:"TIME" help:"Lifetime or date, such as 90d (default: unlimited)."`
	ShowSecret    bool       `help:"Include the secret in --json output."`
	User          string     `placeholder:"NAME" help:"User that the key acts as."`
	Limit         string     `placeholder:"FILE" help:"JSON policy that narrows the user's rights for this key."`

	EnableObjectLock bool `help:"Allow the key to enable object lock on buckets."`
	SetDates         bool `help:"Allow the key to set modification dates, as an import does."`
}

// Run creates an access key.
func (c keyCreateCmd) Run(a *app.App) error {
	limit, err := peoplecmd.ReadIdentityPolicy(c.Limit)
	if err != nil {
		return err
	}

	var k accessapi.Key
	in := accessapi.CreateKeyRequest{
		Name:             c.Name,
		CreateBuckets:    c.CreateBuckets,
		ValidSeconds:     c.Expires.Seconds(),
		EnableObjectLock: c.EnableObjectLock,
		SetDates:         c.SetDates,
		User:             c.User,
		Limit:            limit,
	}
	if err := app.Call(a, admin.CreateKey, in, &k); err != nil {
		return err
	}

	shown := k
	if !c.ShowSecret {
		shown.Secret = ""
	}

	return a.PrintResult(shown, func() {
		name := display.ShellQuoteIfNeeded(FormatKey(k.Name, k.ID))
		if k.User != "" {
			name = k.ID
		}
		a.Printf("key id   %s\nsecret   %s\n%s\nTo print the settings for an S3 client: granary env --key %s\n",
			k.ID, k.Secret, expiryLine(k.Expires), name)
		if !k.CreateBuckets && k.User == "" {
			a.Printf("To grant access to a bucket: granary bucket allow BUCKET --key %s --read --write\n", name)
		}
	})
}

// expiryLine returns a line with an expiry, so that a mistaken unit is noticed at once, or "" if there is none.
func expiryLine(t time.Time) string {
	return display.Choose(t.IsZero(), "", "expires  "+display.Time(t)+" UTC\n")
}

type keyImportCmd struct {
	ID            string     `arg:"" help:"Access key ID. The secret is read from standard input."`
	Name          string     `placeholder:"NAME" help:"Display name."`
	CreateBuckets bool       `help:"Allow the key to create buckets."`
	Expires       app.Expiry `placeholder:"TIME" help:"Lifetime or date, such as 90d (default: unchanged)."`

	EnableObjectLock bool `help:"Allow the key to enable object lock on buckets."`
	SetDates         bool `help:"Allow the key to set modification dates, as an import does."`
	ReuseName        bool `help:"Take a deleted ID, with what policies give that name."`
	AllowShortSecret bool `help:"Accept a secret of 8 to 15 characters, for a move from MinIO."`
}

// Run stores an existing access key in the cluster, reading its secret from standard input.
func (c keyImportCmd) Run(a *app.App) error {
	secret, err := a.ReadTrimmedSecret("secret")
	if err != nil {
		return err
	}
	in := accessapi.CreateKeyRequest{
		ID:               c.ID,
		Secret:           secret,
		Name:             c.Name,
		CreateBuckets:    c.CreateBuckets,
		ValidSeconds:     c.Expires.Seconds(),
		EnableObjectLock: c.EnableObjectLock,
		SetDates:         c.SetDates,
		ReuseName:        c.ReuseName,
		AllowShortSecret: c.AllowShortSecret,
	}
	return app.CallAndPrint(a, admin.ImportKey, in, func(k accessapi.Key) {
		a.Printf("imported key %s\n%s", FormatKey(k.Name, k.ID), expiryLine(k.Expires))
	})
}

type keyRotateCmd struct {
	ID         string        `arg:"" help:"Access key ID or name."`
	Overlap    *app.Duration `help:"How long the old secret remains valid: 0s after a leak, or a time such as 24h."`
	ShowSecret bool          `help:"Include the new secret in --json output."`
}

// Run rotates an access key's secret.
func (c keyRotateCmd) Run(a *app.App) error {
	if c.Overlap == nil {
		const choices = "0s if it has leaked, or the time that you need to update its clients, such as 24h"
		answer, ok := a.Ask("How long may the old secret remain valid? Type " + choices + ": ")
		if !ok {
			return app.UsageError(errors.New("say how long the old secret may remain valid with --overlap: " + choices))
		}
		c.Overlap = new(app.Duration)
		if err := c.Overlap.UnmarshalText([]byte(answer)); err != nil {
			return app.UsageError(err)
		}
	}

	var k accessapi.Key
	in := accessapi.RotateKeyRequest{OverlapSeconds: c.Overlap.Seconds()}
	if err := app.Call(a, admin.RotateKey.For(c.ID), in, &k); err != nil {
		return err
	}

	var errReview error
	if k.OldSecretExpires.IsZero() {
		k.SettingsToReview, errReview = fetchSettingsToReview(a, k.ID)
	}
	shown := k
	if !c.ShowSecret {
		shown.Secret = ""
	}

	defer warnOfFailedReview(a, errReview)
	return a.PrintResult(shown, func() {
		a.Printf("key id   %s\nsecret   %s\n\n", k.ID, k.Secret)
		if k.OldSecretExpires.IsZero() {
			a.Printf("The old secret is no longer valid.\n")
			printSettingsToReview(a, k.SettingsToReview)
			return
		}
		a.Printf("The old secret expires at %s UTC. Update all clients before then.\n",
			display.Time(k.OldSecretExpires))
	})
}

type keyEnableCmd struct {
	ID string `arg:"" help:"Access key ID or name, ID of a share link, or role/NAME."`
}

// Run enables an access key.
func (c keyEnableCmd) Run(a *app.App) error {
	change := peopleapi.IdentityChange{Disabled: new(false)}
	return app.CallAndPrint(a, admin.UpdateIdentity.For(c.ID), change, func(peopleapi.Identity) {
		a.Printf("enabled %s\n", c.ID)
	})
}

type keyDeleteCmd struct {
	ID string `arg:"" help:"Access key ID or name."`
}

// Run revokes an access key.
func (c keyDeleteCmd) Run(a *app.App) error {
	// Only the key's permissions lead to its buckets, so they are read first. A failure must not stop the revocation.
	settings, errReview := fetchSettingsToReview(a, c.ID)
	if err := app.Call(a, admin.DeleteKey.For(c.ID), nil, nil); err != nil {
		if !a.JSON { // the key may be gone nevertheless, and a repetition could then no longer list them
			printSettingsToReview(a, settings)
		}
		return err
	}
	defer warnOfFailedReview(a, errReview)
	return a.PrintResult(keyDeletion{settings}, func() {
		a.Printf("revoked key %s and removed its permissions\n", c.ID)
		printSettingsToReview(a, settings)
	})
}

// keyDeletion is the --json output of granary key delete.
type keyDeletion struct {
	SettingsToReview []accessapi.BucketSettings `json:"settings_to_review,omitempty"`
}

// fetchSettingsToReview returns the bucket settings that the holder of a key may have made, through any node.
func fetchSettingsToReview(a *app.App, key string) ([]accessapi.BucketSettings, error) {
	var k accessapi.Key
	err := app.Call(a, admin.GetKey.For(key).AfterCatchUp(), nil, &k)
	return k.SettingsToReview, err
}

func printSettingsToReview(a *app.App, all []accessapi.BucketSettings) {
	if len(all) == 0 {
		return
	}
	a.Printf("\nThese bucket settings stay in effect. If the key was stolen, the thief may have made them:\n")
	for _, b := range all {
		a.Printf("  %s: %s\n", b.Bucket, strings.Join(b.Settings, ", "))
	}
	a.Printf("Review them with granary bucket info BUCKET and granary bucket policy BUCKET.\n")
}

// warnOfFailedReview keeps a failure of fetchSettingsToReview from looking like an empty list.
func warnOfFailedReview(a *app.App, err error) {
	if err != nil {
		fmt.Fprintf(a.Err, "warning: if the key was stolen, review the settings of its buckets, which could not be "+
			"listed: %s\n", app.EscapeTerminalLine(err.Error()))
	}
}

type keyInfoCmd struct {
	ID         string `arg:"" help:"Access key ID or name."`
	ShowSecret bool   `help:"Print the secret."`
}

// Run shows an access key.
func (c keyInfoCmd) Run(a *app.App) error {
	op := admin.GetKey
	if c.ShowSecret {
		op = admin.GetKeySecret
	}

	return app.CallAndPrint(a, op.For(c.ID), nil, func(k accessapi.Key) {
		a.Printf("key id          %s\nname            %s\ncreated         %s\nexpires         %s\n"+
			"create buckets  %s\n", k.ID, k.Name, display.Time(k.Created), display.FormatExpiry(k.Expires),
			display.YesNo(k.CreateBuckets))
		if k.User != "" {
			a.Printf("user            %s\nlimited         %s\n", k.User, display.YesNo(k.Limit != ""))
		}
		if k.Disabled {
			a.Printf("status          disabled\n")
		} else if k.InactiveReason != "" {
			a.Printf("status          inactive: %s\n", k.InactiveReason)
		}
		if k.EnableObjectLock {
			a.Printf("object lock     can enable\n")
		}

		if k.SetDates {
			a.Printf("dates           can set\n")
		}
		if !k.OldSecretExpires.IsZero() {
			a.Printf("old secret      valid until %s\n", display.Time(k.OldSecretExpires))
		}
		if k.Secret != "" {
			a.Printf("secret          %s\n", k.Secret)
		}

		a.Printf("buckets         %s\n", cmp.Or(strings.Join(k.Buckets, ", "), "none"))
		if k.QuotaBytes > 0 {
			a.Printf("quota           %s in total for the buckets it owns\n", display.Size(k.QuotaBytes))
		}
	})
}
