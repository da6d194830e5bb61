package admin_test

import (
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin"
	"granary/core/api/admin/route"
)

// TestOtherPagesCannotSignIn sends every operation that needs no token as a browser would for various pages.
func TestOtherPagesCannotSignIn(t *testing.T) {
	pages := []struct {
		name, host, origin, site string
		refused                  bool
	}{
		{name: "program", host: "attic.lan"},
		{name: "console", host: "home.example", origin: "https://home.example", site: "same-origin"},
		{name: "console at an address", host: "[2001:db8::1]:3903", origin: "http://[2001:db8::1]:3903"},
		{name: "console on a VPN", host: "127.0.0.1:3903", origin: "http://attic.vpn"},
		{name: "other site", host: "home.example", origin: "https://evil.example", site: "cross-site", refused: true},
		{
			name:    "website in a bucket",
			host:    "home.example",
			origin:  "https://blog.home.example",
			site:    "same-site",
			refused: true,
		},
		// Browsers send Sec-Fetch-Site only to HTTPS and loopback URLs.
		{name: "other site, plain HTTP", host: "attic.vpn", origin: "https://evil.example", refused: true},
		{name: "form without a referrer", host: "attic.vpn", origin: "null", refused: true},
		{name: "DNS rebinding", host: "evil.example:3903", origin: "http://evil.example:3903", refused: true},
	}
	w := newCluster(t)
	w.reconfigure(func(c *admin.Config) { c.Console.URL = "http://attic.vpn" })

	for _, d := range admin.Operations() {
		if d.Scope != route.ScopeNone {
			continue
		}
		if d.Method != "POST" {
			if !slices.Contains([]string{"GET /livez", "GET /readyz", "GET /v1/login", "GET /v1/size"}, d.Pattern()) {
				t.Errorf("any page can send %s, for example as an image: check that it has no limit", d.Pattern())
			}
			continue
		}

		for _, page := range pages {
			r := httptest.NewRequest(d.Method, d.Path, strings.NewReader("{}"))
			r.Host = page.host
			r.Header.Set("Origin", page.origin)
			r.Header.Set("Sec-Fetch-Site", page.site)
			rec := w.serve(w.api().WithTokenAuth(), r)
			if refused := strings.Contains(rec.Body.String(), "own pages"); refused != page.refused {
				t.Errorf("%s from %s: %d %s", d.Pattern(), page.name, rec.Code, rec.Body)
			}
		}
	}
}
