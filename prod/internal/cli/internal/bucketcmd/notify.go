package bucketcmd

import (
	"cmp"
	"errors"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

type bucketNotifyCmd struct {
	Name      string   `arg:"" help:"Bucket name."`
	URL       string   `arg:"" name:"url" optional:"" help:"URL or shared webhook to add. Omit it to show all."`
	Events    []string `placeholder:"EVENT" help:"Event types (default: all that create, remove or expire objects)."`
	Prefix    string   `placeholder:"PREFIX" help:"Notify only for keys with this prefix."`
	Suffix    string   `placeholder:"SUFFIX" help:"Notify only for keys with this suffix."`
	NewSecret bool     `help:"Generate a new secret for signing notifications."`
	Disable   bool     `help:"Remove the webhook with this URL or name, or all webhooks of the bucket."`
	AllowHTTP bool     `name:"allow-http" help:"Accept plain HTTP to a host that is not private."`
}

// Run adds, changes or removes a webhook of a bucket, or shows the delivery status of all its webhooks.
func (c bucketNotifyCmd) Run(a *app.App) error {
	switch {
	case (c.Disable || c.URL == "") && (len(c.Events) > 0 || c.Prefix+c.Suffix != "" || c.NewSecret):
		return app.UsageError(errors.New("these flags configure a webhook: specify its URL, and omit --disable"))
	case c.Disable && c.URL == "":
		return app.CallAndPrintSuccess(a, admin.DeleteNotifications.For(c.Name), nil,
			"disabled event notifications for bucket %s\n", c.Name)
	case c.Disable:
		return app.CallAndPrintSuccess(a, admin.RemoveNotification.For(c.Name),
			bucketapi.RemoveNotificationRequest{Destination: c.URL}, "removed webhook %s from bucket %s\n", c.URL,
			c.Name)
	case c.URL == "":
		return app.CallAndPrint(a, admin.GetNotifications.For(c.Name), nil,
			func(n bucketapi.Notifications) { printNotifications(a, c.Name, n) })
	case !strings.Contains(c.URL, "/") && !c.NewSecret:
		return changeSettings(a, admin.SubscribeWebhook.For(c.Name), bucketapi.SubscribeWebhookRequest{
			Webhook: c.URL,
			Events:  c.Events,
			Prefix:  c.Prefix,
			Suffix:  c.Suffix,
		}, notificationView)
	}

	in := bucketapi.SetNotificationRequest{
		URL:       c.URL,
		Events:    c.Events,
		Prefix:    c.Prefix,
		Suffix:    c.Suffix,
		NewSecret: c.NewSecret,
		AllowHTTP: c.AllowHTTP,
	}
	return app.CallAndPrint(a, admin.SetNotification.For(c.Name), in, func(to bucketapi.NotificationDestination) {
		printNotificationDestination(a, to)
		printWebhookSecret(a, to.Secret)
		a.Printf("Other webhooks of the bucket are unchanged. To list them: granary bucket notify %s\n", c.Name)
	})
}

func printWebhookSecret(a *app.App, secret string) {
	a.Printf("secret   %s\n\nUse this secret in the webhook to verify the signature of each notification.\n", secret)
}

func printNotifications(a *app.App, bucket string, n bucketapi.Notifications) {
	if len(n.Destinations) == 0 {
		a.Printf("event notifications are disabled; to enable them: granary bucket notify %s URL\n", bucket)
	}
	for i, to := range n.Destinations {
		if i > 0 {
			a.Printf("\n")
		}
		printNotificationDestination(a, to)
	}
}

// printNotificationDestination prints the rules and the delivery status of one webhook of a bucket.
func printNotificationDestination(a *app.App, to bucketapi.NotificationDestination) {
	a.Printf("webhook  %s\n", cmp.Or(to.URL, to.Webhook+" (shared)"))
	for _, n := range to.Rules {
		if n.ID != "" {
			a.Printf("rule     %s\n", app.EscapeTerminalLine(n.ID))
		}
		a.Printf("events   %s\n", strings.Join(n.Events, ", "))
		if n.Prefix != "" || n.Suffix != "" {
			a.Printf("keys     %s*%s\n", app.EscapeTerminalLine(n.Prefix), app.EscapeTerminalLine(n.Suffix))
		}
	}

	s := to.State
	if s == nil {
		return
	}

	a.Printf("backlog  %s", display.Count(int(s.Pending), "change"))
	if !s.Oldest.IsZero() {
		a.Printf(", the oldest from %s UTC", display.Time(s.Oldest))
	}

	a.Printf("\n")
	if s.Dropped > 0 {
		a.Printf("dropped  %s that expired before delivery\n", display.Count(int(s.Dropped), "change"))
	}
	if s.Error != "" {
		a.Printf("error    %s\n", s.Error)
	}
}

// formatAllowedBuckets describes the buckets that may use a shared webhook.
func formatAllowedBuckets(w bucketapi.Webhook) string {
	return cmp.Or(strings.Join(w.Buckets, ","), "*")
}

type webhookListCmd struct{}

// Run lists the shared webhooks.
func (webhookListCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.ListWebhooks, nil, func(all []bucketapi.Webhook) {
		t := a.NewTable("NAME", "ARN", "URL", "BUCKETS", "USED BY")
		for _, w := range all {
			t.AddRow(w.Name, w.ARN, w.URL, formatAllowedBuckets(w), cmp.Or(strings.Join(w.UsedBy, ","), "-"))
		}
		t.Flush("no shared webhooks; to create one: granary webhook set NAME URL")
	})
}

type webhookSetCmd struct {
	Name      string   `arg:"" help:"Webhook name, the last part of its ARN."`
	URL       string   `arg:"" name:"url" help:"URL to post events to."`
	Buckets   []string `placeholder:"BUCKET" help:"Buckets that may use it, such as app-* (default: all)."`
	NewSecret bool     `help:"Generate a new secret for signing notifications."`
	AllowHTTP bool     `name:"allow-http" help:"Accept plain HTTP to a host that is not private."`
}

// Run creates or changes a shared webhook.
func (c webhookSetCmd) Run(a *app.App) error {
	in := bucketapi.SetWebhookRequest{URL: c.URL, Buckets: c.Buckets, NewSecret: c.NewSecret, AllowHTTP: c.AllowHTTP}
	return app.CallAndPrint(a, admin.SetWebhook.For(c.Name), in, func(w bucketapi.Webhook) {
		a.Printf("ARN      %s\nURL      %s\nbuckets  %s\n", w.ARN, w.URL, formatAllowedBuckets(w))
		printWebhookSecret(a, w.Secret)
		a.Printf("S3 clients select the webhook by its ARN in a bucket's notification configuration.\n")
	})
}

type webhookDeleteCmd struct {
	Name string `arg:"" help:"Webhook name."`
}

// Run deletes a shared webhook, and lists the buckets whose events now have no receiver.
func (c webhookDeleteCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.DeleteWebhook.For(c.Name), nil, func(w bucketapi.Webhook) {
		a.Printf("deleted webhook %s\n", c.Name)
		for _, name := range w.UsedBy {
			a.Printf("bucket %s still queues events for it; to stop that: granary bucket notify %[1]s %s --disable\n",
				name, c.Name)
		}
	})
}
