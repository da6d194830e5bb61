package cli

import (
	"cmp"
	"errors"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
)

type bucketNotifyCmd struct {
	Name      string   `arg:"" help:"Bucket name."`
	URL       string   `arg:"" name:"url" optional:"" help:"URL or shared webhook to add. Omit it to show all."`
	Events    []string `placeholder:"EVENT" help:"Event types (default: all that create, remove or expire objects)."`
	Prefix    string   `placeholder:"PREFIX" help:"Notify only for keys with this prefix."`
	Suffix    string   `placeholder:"SUFFIX" help:"Notify only for keys with this suffix."`
	NewSecret bool     `help:"Generate a new secret for signing notifications."`
	Disable   bool     `help:"Remove the webhook with this URL or name, or all webhooks of the bucket."`
}

// Run adds, changes or removes a webhook of a bucket, or shows the delivery status of all its webhooks.
func (c bucketNotifyCmd) Run(a *app) error {
	switch {
	case (c.Disable || c.URL == "") && (len(c.Events) > 0 || c.Prefix+c.Suffix != "" || c.NewSecret):
		return usageError{errors.New("these flags configure a webhook: specify its URL, and omit --disable")}
	case c.Disable && c.URL == "":
		return callAndPrintSuccess(a, admin.DeleteNotifications.For(c.Name), nil,
			"disabled event notifications for bucket %s\n", c.Name)
	case c.Disable:
		return callAndPrintSuccess(a, admin.RemoveNotification.For(c.Name),
			bucketapi.RemoveNotificationRequest{Destination: c.URL}, "removed webhook %s from bucket %s\n", c.URL,
			c.Name)
	case c.URL == "":
		return callAndPrint(a, admin.GetNotifications.For(c.Name), nil,
			func(n bucketapi.Notifications) { a.printNotifications(c.Name, n) })
	case !strings.Contains(c.URL, "/") && !c.NewSecret:
		return changeSettings(a, admin.SubscribeWebhook.For(c.Name), bucketapi.SubscribeWebhookRequest{Webhook: c.URL,
			Events: c.Events, Prefix: c.Prefix, Suffix: c.Suffix}, notificationView)
	}
	in := bucketapi.SetNotificationRequest{URL: c.URL, Events: c.Events, Prefix: c.Prefix, Suffix: c.Suffix,
		NewSecret: c.NewSecret}
	return callAndPrint(a, admin.SetNotification.For(c.Name), in, func(to bucketapi.NotificationDestination) {
		a.printNotificationDestination(to)
		a.printWebhookSecret(to.Secret)
		a.printf("Other webhooks of the bucket are unchanged. To list them: granary bucket notify %s\n", c.Name)
	})
}

func (a *app) printWebhookSecret(secret string) {
	a.printf("secret   %s\n\nUse this secret in the webhook to verify the signature of each notification.\n", secret)
}

func (a *app) printNotifications(bucket string, n bucketapi.Notifications) {
	if len(n.Destinations) == 0 {
		a.printf("event notifications are disabled; to enable them: granary bucket notify %s URL\n", bucket)
	}
	for i, to := range n.Destinations {
		if i > 0 {
			a.printf("\n")
		}
		a.printNotificationDestination(to)
	}
}

// printNotificationDestination prints the rules and the delivery status of one webhook of a bucket.
func (a *app) printNotificationDestination(to bucketapi.NotificationDestination) {
	a.printf("webhook  %s\n", cmp.Or(to.URL, to.Webhook+" (shared)"))
	for _, n := range to.Rules {
		if n.ID != "" {
			a.printf("rule     %s\n", escapeTerminalLine(n.ID))
		}
		a.printf("events   %s\n", strings.Join(n.Events, ", "))
		if n.Prefix != "" || n.Suffix != "" {
			a.printf("keys     %s*%s\n", escapeTerminalLine(n.Prefix), escapeTerminalLine(n.Suffix))
		}
	}
	s := to.State
	if s == nil {
		return
	}
	a.printf("backlog  %s", formatCount(int(s.Pending), "change"))
	if !s.Oldest.IsZero() {
		a.printf(", the oldest from %s UTC", formatTime(s.Oldest))
	}
	a.printf("\n")
	if s.Dropped > 0 {
		a.printf("dropped  %s that expired before delivery\n", formatCount(int(s.Dropped), "change"))
	}
	if s.Error != "" {
		a.printf("error    %s\n", s.Error)
	}
}

// formatAllowedBuckets describes the buckets that may use a shared webhook.
func formatAllowedBuckets(w bucketapi.Webhook) string {
	return cmp.Or(strings.Join(w.Buckets, ","), "*")
}

type webhookListCmd struct{}

// Run lists the shared webhooks.
func (webhookListCmd) Run(a *app) error {
	return callAndPrint(a, admin.ListWebhooks, nil, func(all []bucketapi.Webhook) {
		t := a.newTable("NAME", "ARN", "URL", "BUCKETS", "USED BY")
		for _, w := range all {
			t.addRow(w.Name, w.ARN, w.URL, formatAllowedBuckets(w), cmp.Or(strings.Join(w.UsedBy, ","), "-"))
		}
		t.flush("no shared webhooks; to create one: granary webhook set NAME URL")
	})
}

type webhookSetCmd struct {
	Name      string   `arg:"" help:"Webhook name, the last part of its ARN."`
	URL       string   `arg:"" name:"url" help:"URL to post events to."`
	Buckets   []string `placeholder:"BUCKET" help:"Buckets that may use it, such as app-* (default: all)."`
	NewSecret bool     `help:"Generate a new secret for signing notifications."`
}

// Run creates or changes a shared webhook.
func (c webhookSetCmd) Run(a *app) error {
	in := bucketapi.SetWebhookRequest{URL: c.URL, Buckets: c.Buckets, NewSecret: c.NewSecret}
	return callAndPrint(a, admin.SetWebhook.For(c.Name), in, func(w bucketapi.Webhook) {
		a.printf("ARN      %s\nURL      %s\nbuckets  %s\n", w.ARN, w.URL, formatAllowedBuckets(w))
		a.printWebhookSecret(w.Secret)
		a.printf("S3 clients select the webhook by its ARN in a bucket's notification configuration.\n")
	})
}

type webhookDeleteCmd struct {
	Name string `arg:"" help:"Webhook name."`
}

// Run deletes a shared webhook, and lists the buckets whose events now have no receiver.
func (c webhookDeleteCmd) Run(a *app) error {
	return callAndPrint(a, admin.DeleteWebhook.For(c.Name), nil, func(w bucketapi.Webhook) {
		a.printf("deleted webhook %s\n", c.Name)
		for _, name := range w.UsedBy {
			a.printf("bucket %s still queues events for it; to stop that: granary bucket notify %[1]s %s --disable\n",
				name, c.Name)
		}
	})
}
