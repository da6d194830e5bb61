package cli

import (
	"strings"

	"granary/core/api/admin"
)

type bucketNotifyCmd struct {
	Name      string   `arg:"" help:"The bucket."`
	URL       string   `arg:"" name:"url" optional:"" help:"The webhook; none: show how it goes with it."`
	Events    []string `placeholder:"EVENT" help:"Which events (ObjectCreated:*,ObjectRemoved:*)."`
	Prefix    string   `placeholder:"PREFIX" help:"Only objects whose keys begin like this."`
	Suffix    string   `placeholder:"SUFFIX" help:"Only objects whose keys end like this."`
	NewSecret bool     `help:"Replace the secret that signs the messages."`
	Off       bool     `help:"Tell no webhook any more."`
}

// Run sets the webhook of a bucket, or shows it.
func (c bucketNotifyCmd) Run(a *app) error {
	path := bucketPath(c.Name) + "/notification"
	if c.Off {
		if err := a.ask("DELETE", path, nil, nil); err != nil {
			return err
		}
		return a.print(admin.Done{}, func() { a.printf("no webhook is told of %s any more\n", c.Name) })
	}
	var n admin.Notification
	if c.URL == "" {
		if err := a.ask("GET", path, nil, &n); err != nil {
			return err
		}
		return a.print(n, func() { a.notification(c.Name, n) })
	}
	in := admin.NewNotification{URL: c.URL, Events: c.Events, Prefix: c.Prefix, Suffix: c.Suffix,
		NewSecret: c.NewSecret}
	if err := a.ask("PUT", path, in, &n); err != nil {
		return err
	}
	return a.print(n, func() {
		a.notification(c.Name, n)
		a.printf("secret   %s\n\nThe webhook checks the signature of each message by this secret.\n",
			n.Secret)
	})
}

// notification prints the webhook of a bucket.
func (a *app) notification(bucket string, n admin.Notification) {
	if n.URL == "" {
		a.printf("no webhook is told of changes; name one: granary bucket notify %s URL\n", bucket)
		return
	}
	a.printf("webhook  %s\nevents   %s\n", n.URL, strings.Join(n.Events, ", "))
	if n.Prefix != "" || n.Suffix != "" {
		a.printf("keys     %s*%s\n", escapeLine(n.Prefix), escapeLine(n.Suffix))
	}
	s := n.State
	if s == nil {
		return
	}
	a.printf("waiting  %s", plural(int(s.Waiting), "change"))
	if !s.Oldest.IsZero() {
		a.printf(", the oldest since %s UTC", day(s.Oldest))
	}
	a.printf("\n")
	if s.Dropped > 0 {
		a.printf("dropped  %s, which had waited too long\n", plural(int(s.Dropped), "change"))
	}
	if s.Error != "" {
		a.printf("error    %s\n", s.Error)
	}
}
