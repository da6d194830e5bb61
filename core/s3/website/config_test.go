package website

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func text(s string) *string { return &s }

var docs = Config{
	Index: "index.html",
	Error: "error.html",
	Rules: []Rule{
		{Prefix: "old/", NewPrefix: text("new/")},
		{Prefix: "gone/", Error: 404, Target: RedirectTarget{Host: "archive.example"}, Status: 302},
		{Prefix: "secret/", Target: RedirectTarget{Protocol: "https"}, Key: text("")},
		{Error: 404, Key: text("found?.html")},
		{Error: 503, Target: RedirectTarget{Host: "status.example:8443", Protocol: "https"}, Status: 307},
	},
}

func TestRedirect(t *testing.T) {
	all := Config{All: &RedirectTarget{Host: "example.org"}}
	tests := []struct {
		site   Config
		key    string
		tls    bool
		status int
		want   string
	}{
		{site: docs, key: "a.html", status: 0, want: "0 "},
		{site: docs, key: "old/a b.html", status: 0, want: "301 /new/a%20b.html"},
		{site: docs, key: "gone/a", status: 0, want: "0 "},
		{site: docs, key: "gone/a", status: 404, want: "302 http://archive.example/gone/a"},
		{site: docs, key: "gone/a", tls: true, status: 404, want: "302 https://archive.example/gone/a"},
		{site: docs, key: "secret/a", status: 0, want: "301 https://site.example:80/"},
		{site: docs, key: "b", status: 404, want: "301 /found?.html"},
		{site: docs, key: "b", status: 403, want: "0 "},
		{site: docs, key: "b", status: 503, want: "307 https://status.example:8443/b"},
		{site: all, status: 0, want: "301 http://example.org/"},
		{site: all, key: "a/", tls: true, status: 0, want: "301 https://example.org/a/"},
		{
			site:   Config{Rules: []Rule{{Prefix: "x", NewPrefix: text("")}}},
			key:    "x/evil.example/",
			status: 0,
			want:   "301 /%2Fevil.example/",
		},
		{
			site:   Config{Rules: []Rule{{Prefix: "app/", NewPrefix: text("#!/app/")}}},
			key:    "app/a#b",
			status: 0,
			want:   "301 /#!/app/a%23b",
		},
		{
			site:   Config{Rules: []Rule{{NewPrefix: text("resize?key=")}}},
			key:    "a&b=c+d?",
			status: 0,
			want:   "301 /resize?key=a%26b=c%2Bd%3F",
		},
		{site: Config{Rules: []Rule{{Key: text(`\a b%20é`)}}}, key: "x", status: 0, want: "301 /%5Ca%20b%20%C3%A9"},
	}
	for _, c := range tests {
		to, ok := c.site.FindRedirect(Request{Key: c.key, Host: "site.example:80", TLS: c.tls}, c.status)
		got := fmt.Sprint(to.Status, " ", to.Location)
		if got != c.want || ok != (c.want != "0 ") {
			t.Errorf("%q after %d: %s, %v; want %s", c.key, c.status, got, ok, c.want)
		}
	}
}

func TestObjectKey(t *testing.T) {
	for key, want := range map[string]string{
		"":       "index.html",
		"docs/":  "docs/index.html",
		"docs":   "docs",
		"a.html": "a.html",
	} {
		if got := docs.ObjectKey(key); got != want {
			t.Errorf("%q: %q, want %q", key, got, want)
		}
	}
}

func TestCheck(t *testing.T) {
	index := func(rules ...Rule) Config { return Config{Index: "i", Rules: rules} }
	many := make([]Rule, rulesMax+1)
	for i := range many {
		many[i].Status = 302
	}
	tests := []struct {
		site Config
		want string // part of the error; empty: none
	}{
		{site: docs, want: ""},
		{site: Config{All: &RedirectTarget{Host: "a", Protocol: "https"}}, want: ""},
		{site: Config{}, want: "IndexDocument"},
		{site: Config{Index: "a/b"}, want: "IndexDocument"},
		{site: Config{All: &RedirectTarget{Host: "a"}, Index: "b"}, want: "any other element"},
		{site: Config{All: &RedirectTarget{}}, want: "HostName"},
		{site: Config{All: &RedirectTarget{Host: "a/b"}}, want: "HostName"},
		{site: Config{All: &RedirectTarget{Host: "a", Protocol: "ftp"}}, want: "Protocol"},
		{site: Config{Index: "i", Error: strings.Repeat("e", textMax+1)}, want: "ErrorDocument"},
		{site: index(Rule{}), want: "Redirect is empty"},
		{site: index(Rule{Key: text("a"), NewPrefix: text("b")}), want: "excludes"},
		{site: index(Rule{Status: 200}), want: "HttpRedirectCode"},
		{site: index(Rule{Status: 304}), want: "HttpRedirectCode"},
		{site: index(Rule{Status: 305}), want: "HttpRedirectCode"},
		{site: index(Rule{Error: 200, Status: 301}), want: "HttpErrorCodeReturnedEquals"},
		{site: index(Rule{Target: RedirectTarget{Host: "a"}, Prefix: "\xff"}), want: "KeyPrefixEquals"},
		{site: index(many...), want: "51 routing rules"},
	}
	for _, c := range tests {
		err := c.site.Check()
		if (err != nil) != (c.want != "") || (err != nil &&
			(!errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), c.want))) {
			t.Errorf("%+v: %v; want %q", c.site, err, c.want)
		}
	}
	for location, ok := range map[string]bool{
		"/a":                                   true,
		"http://a/b":                           true,
		"https://a":                            true,
		"a":                                    false,
		"":                                     false,
		"//a":                                  true,
		"ftp://a":                              false,
		"/a\nb":                                false,
		"/" + strings.Repeat("a", locationMax): false,
	} {
		if err := CheckRedirectLocation(location); (err == nil) != ok {
			t.Errorf("location %.20q: %v", location, err)
		}
	}
}
