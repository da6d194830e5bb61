package cli

import (
	"strings"

	"granary/core/api/admin"
)

type bucketNotifyCmd struct {
	Name      string   `arg:"" help:"Bucket name."`
	URL       string   `arg:"" name:"url" optional:"" help:"Webhook URL. Omit it to show the delivery status."`
	Events    []string `placeholder:"EVENT" help:"Event types (default: ObjectCreated:*,ObjectRemoved:*)."`
	Prefix    string   `placeholder:"PREFIX" help:"Notify only for keys with this prefix."`
	Suffix    string   `placeholder:"SUFFIX" help:"Notify only for keys with this suffix."`
	NewSecret bool     `help:"Generate a new secret for signing notifications."`
	Off       bool     `help:"Disable notifications."`
}

// Run configures or disables a bucket's event notifications, or shows their delivery status.
func (c bucketNotifyCmd) Run(a *app) error {
	path := bucketAPIPath(c.Name) + "/notification"
	if c.Off {
		return a.callAndPrintSuccess("DELETE", path, nil, "disabled event notifications for bucket %s\n", c.Name)
	}
	if c.URL == "" {
		return callAndPrint(a, "GET", path, nil, func(n admin.Notification) { a.printNotificationStatus(c.Name, n) })
	}
	in := admin.SetNotificationRequest{URL: c.URL, Events: c.Events, Prefix: c.Prefix, Suffix: c.Suffix,
		NewSecret: c.NewSecret}
	return callAndPrint(a, "PUT", path, in, func(n admin.Notification) {
		a.printNotificationStatus(c.Name, n)
		a.printf("secret   %s\n\nUse this secret in the webhook to verify the signature of each notification.\n",
			n.Secret)
	})
}

// printNotificationStatus prints a bucket's notification settings and delivery status.
func (a *app) printNotificationStatus(bucket string, n admin.Notification) {
	if n.URL == "" {
		a.printf("event notifications are disabled; to enable them: granary bucket notify %s URL\n", bucket)
		return
	}
	a.printf("webhook  %s\nevents   %s\n", n.URL, strings.Join(n.Events, ", "))
	if n.Prefix != "" || n.Suffix != "" {
		a.printf("keys     %s*%s\n", escapeTerminalLine(n.Prefix), escapeTerminalLine(n.Suffix))
	}
	s := n.State
	if s == nil {
		return
	}
	a.printf("backlog  %s", formatCount(int(s.Waiting), "change"))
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
