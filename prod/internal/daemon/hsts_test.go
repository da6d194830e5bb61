package daemon

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"testing"

	"granary/prod/internal/config"
)

func TestHSTS(t *testing.T) {
	const members = "https://files.example.org"
	for _, tt := range []struct {
		name, url string
		change    func(*config.Config)
		want      bool
	}{
		{name: "HTTPS", want: true},
		{name: "name in upper case, with a port", url: "https://FILES.example.org:8443/v1/my", want: true},
		{name: "plain request", url: "http://files.example.org"},
		{name: "other name", url: "https://s3.example.org"},
		{
			name:   "localhost",
			url:    "https://localhost",
			change: func(c *config.Config) { c.Admin.MembersURL = "https://localhost" },
		},
		{name: "plain URL of S3", change: func(c *config.Config) { c.Admin.S3URL = "http://files.example.org:3900" }},
		{
			name:   "plain URL of the console",
			change: func(c *config.Config) { c.Admin.URL = "http://Files.example.org:3903" },
		},
		{
			name:   "plain URL with another name",
			want:   true,
			change: func(c *config.Config) { c.Admin.URL = "http://localhost:3903" },
		},
		{
			name:   "plain S3 for other machines",
			change: func(c *config.Config) { c.S3.Listen, c.S3.AllowHTTP = ":3900", true },
		},
		{name: "plain S3 only for proxies", want: true, change: func(c *config.Config) { c.S3.Listen = ":3900" }},
		{
			name:   "plain console for other machines",
			change: func(c *config.Config) { c.Admin.Listen, c.Admin.AllowHTTP = ":3903", true },
		},
		{
			name:   "plain websites under other names",
			want:   true,
			change: func(c *config.Config) { c.Web.Listen, c.S3.AllowHTTP = ":80", true },
		},
		{
			name: "plain pages of the mail server",
			change: func(c *config.Config) {
				c.Web.Listen = ":80"
				c.S3.AllowHTTP = true
				c.Mail.Host = "files.example.org"
			},
		},
	} {
		c := config.Default()
		c.Admin.MembersURL = members
		if tt.change != nil {
			tt.change(&c)
		}
		w := httptest.NewRecorder()
		withHSTS(c, http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest("GET", cmp.Or(tt.url, members), nil))
		if got := w.Header().Get("Strict-Transport-Security"); (got != "") != tt.want {
			t.Errorf("%s: the header is %q", tt.name, got)
		}
	}
}
