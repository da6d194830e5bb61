package website

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func text(s string) *string { return &s }

var docs = Config{Index: "index.html", Error: "error.html", Rules: []Rule{
	{Prefix: "old/", NewPrefix: text("new/")},
	{Prefix: "gone/", Error: 404, Target: RedirectTarget{Host: "archive.example"}, Status: 302},
	{Prefix: "secret/", Target: RedirectTarget{Protocol: "https"}, Key: text("")},
	{Error: 404, Key: text("found?.html")},
	{Error: 503, Target: RedirectTarget{Host: "status.example:8443", Protocol: "https"}, Status: 307},
}}

func TestRedirect(t *testing.T) {
	all := Config{All: &RedirectTarget{Host: "example.org"}}
	tests := []struct {
		site   Config
		key    string
		tls    bool
		status int
		want   string
	}{
		{docs, "a.html", false, 0, "0 "},
		{docs, "old/a b.html", false, 0, "301 /new/a%20b.html"},
		{docs, "gone/a", false, 0, "0 "},
		{docs, "gone/a", false, 404, "302 http://archive.example/gone/a"},
		{docs, "gone/a", true, 404, "302 https://archive.example/gone/a"},
		{docs, "secret/a", false, 0, "301 https://site.example:80/"},
		{docs, "b", false, 404, "301 /found?.html"},
		{docs, "b", false, 403, "0 "},
		{docs, "b", false, 503, "307 https://status.example:8443/b"},
		{all, "", false, 0, "301 http://example.org/"},
		{all, "a/", true, 0, "301 https://example.org/a/"},
		{Config{Rules: []Rule{{Prefix: "x", NewPrefix: text("")}}}, "x/evil.example/", false, 0,
			"301 /%2Fevil.example/"},
		{Config{Rules: []Rule{{Prefix: "app/", NewPrefix: text("#!/app/")}}}, "app/a#b", false, 0, "301 /#!/app/a%23b"},
		{Config{Rules: []Rule{{NewPrefix: text("resize?key=")}}}, "a&b=c+d?", false, 0,
			"301 /resize?key=a%26b=c%2Bd%3F"},
		{Config{Rules: []Rule{{Key: text(`\a b%20é`)}}}, "x", false, 0, "301 /%5Ca%20b%20%C3%A9"},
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
	for key, want := range map[string]string{"": "index.html", "docs/": "docs/index.html", "docs": "docs",
		"a.html": "a.html"} {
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
		{docs, ""},
		{Config{All: &RedirectTarget{Host: "a", Protocol: "https"}}, ""},
		{Config{}, "IndexDocument"},
		{Config{Index: "a/b"}, "IndexDocument"},
		{Config{All: &RedirectTarget{Host: "a"}, Index: "b"}, "any other element"},
		{Config{All: &RedirectTarget{}}, "HostName"},
		{Config{All: &RedirectTarget{Host: "a/b"}}, "HostName"},
		{Config{All: &RedirectTarget{Host: "a", Protocol: "ftp"}}, "Protocol"},
		{Config{Index: "i", Error: strings.Repeat("e", textMax+1)}, "ErrorDocument"},
		{index(Rule{}), "Redirect is empty"},
		{index(Rule{Key: text("a"), NewPrefix: text("b")}), "excludes"},
		{index(Rule{Status: 200}), "HttpRedirectCode"},
		{index(Rule{Status: 304}), "HttpRedirectCode"},
		{index(Rule{Status: 305}), "HttpRedirectCode"},
		{index(Rule{Error: 200, Status: 301}), "HttpErrorCodeReturnedEquals"},
		{index(Rule{Target: RedirectTarget{Host: "a"}, Prefix: "\xff"}), "KeyPrefixEquals"},
		{index(many...), "51 routing rules"},
	}
	for _, c := range tests {
		err := c.site.Check()
		if (err != nil) != (c.want != "") || err != nil &&
			(!errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%+v: %v; want %q", c.site, err, c.want)
		}
	}
	for location, ok := range map[string]bool{"/a": true, "http://a/b": true, "https://a": true, "a": false,
		"": false, "//a": true, "ftp://a": false, "/a\nb": false,
		"/" + strings.Repeat("a", locationMax): false} {
		if err := CheckRedirectLocation(location); (err == nil) != ok {
			t.Errorf("location %.20q: %v", location, err)
		}
	}
}
