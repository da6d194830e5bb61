package bucketcmd

import (
	"cmp"
	"errors"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

type bucketReplicateCmd struct {
	Name      string `arg:"" help:"Bucket name."`
	URL       string `arg:"" name:"url" optional:"" help:"Destination S3 endpoint. Omit it to show the status."`
	Bucket    string `placeholder:"NAME" help:"Destination bucket (default: the same name)."`
	Key       string `placeholder:"KEY" help:"Destination access key; its secret is read from standard input."`
	Region    string `placeholder:"REGION" help:"Destination region (default: us-east-1)."`
	Prefix    string `placeholder:"PREFIX" help:"Prefix to add to all destination keys."`
	Deletions bool   `help:"Replicate deletions. By default, destination objects are never deleted."`
	Disable   bool   `help:"Disable replication. Objects at the destination are kept."`

	AllowDotSegments bool `help:"Also replicate keys with . or .. segments; read the documentation first."`

	K2VEndpoint string `name:"k2v-endpoint" placeholder:"URL" help:"Also replicate K2V items, to this endpoint."`
	AllowHTTP   bool   `name:"allow-http" help:"Accept plain HTTP to a host that is not private."`
}

// Run configures or disables bucket replication, or shows its status.
func (c bucketReplicateCmd) Run(a *app.App) error {
	switch {
	case (c.Disable || c.URL == "") && c != (bucketReplicateCmd{Name: c.Name, URL: c.URL, Disable: c.Disable}):
		return app.UsageError(errors.New("these flags configure the destination: to change one, repeat the URL and " +
			"all other flags"))
	case c.Disable:
		return app.CallAndPrintSuccess(a, admin.DisableReplication.For(c.Name), nil,
			"disabled replication of bucket %s\n", c.Name)
	case c.URL == "":
		return app.CallAndPrint(a, admin.GetReplication.For(c.Name), nil,
			func(to bucketapi.ReplicationTarget) { printReplication(a, c.Name, to) })
	}

	if c.Key == "" {
		return app.UsageError(errors.New("missing --key: specify an access key for the destination"))
	}
	secret, err := a.ReadTrimmedSecret("secret")
	if err != nil {
		return err
	}

	in := bucketapi.ReplicationTarget{
		Endpoint:         c.URL,
		Bucket:           cmp.Or(c.Bucket, c.Name),
		Region:           c.Region,
		Key:              c.Key,
		Secret:           secret,
		Prefix:           c.Prefix,
		Deletions:        c.Deletions,
		AllowDotSegments: c.AllowDotSegments,
		K2VEndpoint:      c.K2VEndpoint,
		AllowHTTP:        c.AllowHTTP,
	}
	return app.CallAndPrint(a, admin.SetReplication.For(c.Name), in, func(to bucketapi.ReplicationTarget) {
		printReplication(a, c.Name, to)
		a.Printf("\nReplication starts within seconds. To show the backlog: granary bucket replicate %s\n", c.Name)
	})
}

// printReplication prints a bucket's replication destination and backlog.
func printReplication(a *app.App, name string, to bucketapi.ReplicationTarget) {
	if to.Endpoint == "" {
		a.Printf("bucket %s is not replicated; to enable replication: granary bucket replicate %[1]s URL --key KEY\n",
			name)
		return
	}
	a.Printf("destination   %s/%s/%s, with key %s\n", strings.TrimSuffix(to.Endpoint, "/"), to.Bucket, to.Prefix,
		to.Key)
	a.Printf("deletions     %s\n", map[bool]string{true: "replicated", false: "not replicated"}[to.Deletions])
	if to.K2VEndpoint != "" {
		a.Printf("K2V items     %s, always with deletions\n", to.K2VEndpoint)
	}
	a.Printf("left out      bucket settings, incomplete uploads, ACLs, storage classes, checksums, version IDs,\n")
	if to.K2VEndpoint != "" {
		a.Printf("              rename records and K2V causality tokens\n")
	} else {
		a.Printf("              rename records and K2V items\n")
	}

	s := to.State
	if s == nil {
		return
	}
	if s.Error != "" {
		a.Printf("stopped       %s\n", s.Error)
	}
	if s.ItemsError != "" {
		a.Printf("K2V error     %s\n", s.ItemsError)
	}
	if !s.ItemsSyncedAt.IsZero() {
		a.Printf("K2V state     up to date as of %s\n", s.ItemsSyncedAt.Format(time.RFC3339))
	} else if to.K2VEndpoint != "" {
		a.Printf("K2V state     comparing all items\n")
	}
	if len(s.Unsupported) > 0 {
		a.Printf("omitted       %s: not supported by the destination\n", strings.Join(s.Unsupported, ", "))
	}
	if s.Listing {
		a.Printf("initial sync  %s scanned so far\n", display.Count(int(s.Listed), "key"))
	}

	if s.Pending == 0 {
		if !s.Listing {
			a.Printf("backlog       empty\n")
		}
		return
	}
	a.Printf("backlog       %s, the oldest pending for %v\n", display.Count(int(s.Pending), "change"),
		time.Duration(s.Lag)*time.Second)
	if s.Failed > 0 {
		a.Printf("failed        %s, to be retried within minutes\n", display.Count(s.Failed, "key"))
	}

	a.Printf("\n")
	t := a.NewTable("PENDING KEY", "SINCE", "ERROR")
	for _, l := range s.PendingKeys {
		t.AddRow(l.Key, display.Time(l.Since), cmp.Or(l.Error, "-"))
	}
	t.Flush("")
}
