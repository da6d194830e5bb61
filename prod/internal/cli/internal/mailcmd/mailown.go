package mailcmd

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	k2v "granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/core/rt"
	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/config"
	mailserver "granary/prod/internal/mail"
	"granary/prod/internal/network/outbound"
	"granary/prod/internal/system/sched"
)

// mailBucketFlags holds the flags with which a mail command uses one user's bucket and an access key from the
// environment, instead of the admin API.
type mailBucketFlags struct {
	Bucket      string `placeholder:"NAME" help:"Use your own bucket, with the key in AWS_ACCESS_KEY_ID."`
	Endpoint    string `placeholder:"URL" help:"S3 endpoint of --bucket (default: AWS_ENDPOINT_URL)."`
	K2VEndpoint string `name:"k2v-endpoint" placeholder:"URL" help:"Its K2V endpoint (default: K2V_ENDPOINT)."`
}

// openStore returns the mail store in the user's bucket if the flags name one, and that of the cluster otherwise.
// keepDeleted is as for openBucketStore, and applies only to the former.
func (f mailBucketFlags) openStore(a *app.App, keepDeleted time.Duration) (*mail.Store, error) {
	if f == (mailBucketFlags{}) {
		return openMailStore(a)
	}
	return f.openBucketStore(a, sched.New(rt.NodeID{}, sched.Options{}), keepDeleted)
}

// openBucketStore returns the mail store in the user's bucket, after testing that the store honors conditional
// writes. keepDeleted is the retention of deleted mail, or 0 for the default.
func (f mailBucketFlags) openBucketStore(a *app.App, env rt.Env, keepDeleted time.Duration) (*mail.Store, error) {
	httpClient := outbound.NewHTTPClient()
	httpClient.Transport.(*http.Transport).MaxConnsPerHost = 0 // each open mailbox holds a connection for its long poll
	s3 := s3client.Bucket{
		Env:      env,
		HTTP:     httpClient,
		Endpoint: cmp.Or(f.Endpoint, a.Getenv("AWS_ENDPOINT_URL")),
		Key:      a.Getenv("AWS_ACCESS_KEY_ID"),
		Secret:   a.Getenv("AWS_SECRET_ACCESS_KEY"),
		Region:   cmp.Or(a.Getenv("AWS_REGION"), a.Getenv("AWS_DEFAULT_REGION"), config.Default().S3.RegionName()),
	}
	items := k2v.Client{
		HTTP:     httpClient,
		Endpoint: cmp.Or(f.K2VEndpoint, a.Getenv("K2V_ENDPOINT")),
		Region:   s3.Region,
		Key:      auth.KeyID(s3.Key),
		Secret:   auth.Secret(s3.Secret),
		Now:      time.Now,
	}
	if f.Bucket == "" || s3.Endpoint == "" || items.Endpoint == "" || s3.Key == "" || s3.Secret == "" {
		return nil, app.UsageError(
			errors.New("missing bucket, endpoints or credentials: set --bucket, --endpoint and " +
				"--k2v-endpoint, and an access key for the bucket in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"))
	}

	store := mail.New(env, mail.Config{
		K2V:         items,
		S3:          s3,
		Vault:       mailserver.NewVault(env),
		Bucket:      f.Bucket,
		KeepDeleted: keepDeleted,
	})
	if err := store.CheckConditionalWrites(a.Ctx); err != nil {
		return nil, fmt.Errorf("the bucket %s at %s cannot hold mail: %w", f.Bucket, items.Endpoint, err)
	}
	return store, nil
}

type mailInitCmd struct {
	mailUserArgs
	mailBucketFlags
	PasswordFile string `placeholder:"FILE" help:"File with the password (default: prompt)."`
}

// Run creates a mail account in the user's own bucket.
func (c mailInitCmd) Run(a *app.App) error {
	store, err := c.openBucketStore(a, sched.New(rt.NodeID{}, sched.Options{}), 0)
	if err != nil {
		return err
	}
	password, err := a.ReadNewPassword(c.PasswordFile, "password")
	if err != nil {
		return err
	}
	key, err := store.InitAccount(a.Ctx, c.Address, password)
	if err != nil {
		return err
	}
	err = printRecoveryKey(a, "Created "+c.Address+".", c.Address, key)
	a.PrintfUnlessJSON("Next: granary mail serve --bucket %s\nTo receive mail, ask the operator to run: granary mail "+
		"user attach %s %[1]s\n", c.Bucket, display.ShellQuoteIfNeeded(c.Address))
	return err
}

type mailAttachCmd struct {
	mailUserArgs
	Bucket string `arg:"" help:"Bucket in which the user has run mail init."`
}

// Run lets the mail server read and write a user's own bucket, and adds the user to the directory.
func (c mailAttachCmd) Run(a *app.App) error {
	return updateMailStore(a, "Mail to "+c.Address+" is now delivered to "+c.Bucket+".", func(s *mail.Store) error {
		if _, err := s.Users(a.Ctx); err != nil { // the first request creates the mail server's access key
			return err
		}
		grant := bucketapi.Grant{Key: mail.AccessKeyID, Read: true, Write: true}
		if err := app.Call(a, admin.GrantPermissions.For(c.Bucket), grant, new(bucketapi.Bucket)); err != nil {
			return err
		}
		if err := s.AttachUser(a.Ctx, c.Address, c.Bucket); err != nil {
			return fmt.Errorf("%w (the key %s keeps its access to the bucket: see granary bucket deny)", err,
				mail.AccessKeyID)
		}
		return nil
	})
}
