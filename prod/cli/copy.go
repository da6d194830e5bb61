package cli

import (
	"cmp"
	"errors"
	"strings"
	"time"

	"granary/core/api/admin"
)

type bucketCopyToCmd struct {
	Name      string `arg:"" help:"The bucket."`
	URL       string `arg:"" name:"url" optional:"" help:"The S3 endpoint of the other store."`
	Bucket    string `placeholder:"NAME" help:"The bucket there; by default it has the same name."`
	Key       string `placeholder:"KEY" help:"The access key there. Its secret is read from standard input."`
	Region    string `placeholder:"REGION" help:"The region there, if it is not us-east-1."`
	Prefix    string `placeholder:"PREFIX" help:"Put this before all keys there."`
	Deletions bool   `help:"Delete there what is deleted here. Without it nothing is ever deleted there."`
	Off       bool   `help:"Copy the bucket no more. What is there stays."`

	AllowDotSegments bool `help:"Also copy keys with . or .. segments; see the guide first."`
}

// Run has a bucket copied, or shows what is not there yet.
func (c bucketCopyToCmd) Run(a *app) error {
	path := bucketPath(c.Name) + "/copy"
	var to admin.CopyTo
	switch {
	case (c.Off || c.URL == "") && c != (bucketCopyToCmd{Name: c.Name, URL: c.URL, Off: c.Off}):
		return usageError{errors.New("these options describe the other store: repeat its URL and all of its " +
			"options to change them")}
	case c.Off:
		if err := a.ask("DELETE", path, nil, nil); err != nil {
			return err
		}
		return a.print(admin.Done{}, func() { a.printf("bucket %s is not copied any more\n", c.Name) })
	case c.URL == "":
		if err := a.ask("GET", path, nil, &to); err != nil {
			return err
		}
		return a.print(to, func() { a.copyTo(c.Name, to) })
	}
	if c.Key == "" {
		return usageError{errors.New("name an access key of the other store by --key")}
	}
	secret, err := a.readWord("secret")
	if err != nil {
		return err
	}
	in := admin.CopyTo{Endpoint: c.URL, Bucket: cmp.Or(c.Bucket, c.Name), Region: c.Region, Key: c.Key,
		Secret: secret, Prefix: c.Prefix, Deletions: c.Deletions, AllowDotSegments: c.AllowDotSegments}
	if err := a.ask("PUT", path, in, &to); err != nil {
		return err
	}
	return a.print(to, func() {
		a.copyTo(c.Name, to)
		a.printf("\nThe copy begins within seconds. granary bucket replicate %s shows what is not there yet.\n",
			c.Name)
	})
}

// copyTo prints where a bucket is copied to, and what is not there yet.
func (a *app) copyTo(name string, to admin.CopyTo) {
	if to.Endpoint == "" {
		a.printf("bucket %s is not copied; name another store: granary bucket replicate %[1]s URL --key KEY\n",
			name)
		return
	}
	a.printf("copied to  %s/%s/%s, with key %s\n", strings.TrimSuffix(to.Endpoint, "/"), to.Bucket, to.Prefix,
		to.Key)
	a.printf("deletions  %s\n", map[bool]string{true: "repeated there", false: "not repeated"}[to.Deletions])
	s := to.State
	if s == nil {
		return
	}
	if s.Error != "" {
		a.printf("stopped    %s\n", s.Error)
	}
	if len(s.NotKept) > 0 {
		a.printf("not kept   %s: the other store has none\n", strings.Join(s.NotKept, ", "))
	}
	if s.Listing {
		a.printf("first copy has come to %s so far\n", plural(int(s.Listed), "key"))
	}
	if s.Waiting == 0 {
		if !s.Listing {
			a.printf("waiting    nothing: all is there\n")
		}
		return
	}
	a.printf("waiting    %s, the oldest for %v\n", plural(int(s.Waiting), "change"),
		time.Duration(s.Lag)*time.Second)
	if s.Failed > 0 {
		a.printf("failed     %s, tried again within minutes\n", plural(s.Failed, "key"))
	}
	a.printf("\n")
	t := a.table("NOT THERE YET", "SINCE", "ERROR")
	for _, l := range s.Late {
		t.row(l.Key, day(l.Since), cmp.Or(l.Error, "-"))
	}
	t.end("")
}
