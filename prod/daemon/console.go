package daemon

import (
	"cmp"
	"net/http"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/audit"
	"granary/core/api/console"
)

// console returns where browsers reach this node. Its URL is empty without an admin listener.
func (d *Daemon) console() admin.Console {
	c := d.opts.Config.Admin
	at := admin.Console{S3: origin(cmp.Or(c.S3URL, d.S3URL()))}
	if d.listeners.admin != nil {
		scheme := "http://"
		if c.TLS() {
			scheme = "https://"
		}
		at.URL = origin(cmp.Or(c.URL, scheme+reachable(d.listeners.admin.Addr())))
	}
	return at
}

// origin returns a URL as browsers write it: without the usual port. The address ::1 gets its name, since a
// content security policy cannot have it.
func origin(url string) string {
	url = strings.Replace(url, "//[::1]", "//localhost", 1)
	if strings.HasPrefix(url, "https:") {
		return strings.TrimSuffix(url, ":443")
	}
	return strings.TrimSuffix(url, ":80")
}

// s3 returns the S3 endpoint, which the console may use if there is one.
func (d *Daemon) s3() http.Handler {
	if d.listeners.admin == nil {
		return d.node.S3()
	}
	return console.CrossOrigin(d.console().URL, d.node.S3())
}

// noted is the audit.Sink of all endpoints.
func (d *Daemon) noted(e audit.Entry) {
	d.recent.Add(e)
	if d.audit != nil {
		d.audit.Write(e)
	}
}
