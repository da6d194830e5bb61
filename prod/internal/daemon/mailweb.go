package daemon

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"granary/prod/internal/mail"
)

// isMailWebHost reports whether the website listener serves the account page and the client configuration for
// a host name. The names are reserved, so no tenant can publish a website under them.
func (d *Daemon) isMailWebHost(host string) bool {
	hosts := d.opts.Config.Mail.WebHosts()
	if d.opts.Dev {
		hosts = append(hosts, "localhost")
	}
	return len(d.listeners.mail) > 0 &&
		slices.ContainsFunc(hosts, func(name string) bool { return strings.EqualFold(host, name) })
}

// withMailPages returns a handler that serves the mail server's host names, and passes others to next.
func (d *Daemon) withMailPages(next http.Handler) http.Handler {
	if d.mail.server == nil {
		return next
	}
	var c mail.WebConfig
	c.IMAP, c.SMTP = mail.PickEndpoints(d.mailHost(), d.MailSettings().Listen)
	pages := d.mail.server.WebHandler(c)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if d.isMailWebHost((&url.URL{Host: r.Host}).Hostname()) {
			pages.ServeHTTP(w, r)
		} else {
			next.ServeHTTP(w, r)
		}
	})
}
