package s3_test

import (
	"strings"
	"testing"

	"granary/core/api/s3/internal/s3xml"
)

const websiteXML = `<WebsiteConfiguration xmlns="` + s3xml.Namespace + `">` +
	`<IndexDocument><Suffix>index.html</Suffix></IndexDocument>` +
	`<ErrorDocument><Key>error.html</Key></ErrorDocument><RoutingRules><RoutingRule>` +
	`<Condition><KeyPrefixEquals>old/</KeyPrefixEquals>` +
	`<HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals></Condition>` +
	`<Redirect><HostName>example.org</HostName><Protocol>https</Protocol>` +
	`<HttpRedirectCode>302</HttpRedirectCode><ReplaceKeyPrefixWith></ReplaceKeyPrefixWith></Redirect>` +
	`</RoutingRule></RoutingRules></WebsiteConfiguration>`

func answersWebsite(s *transcript) {
	s.comment("Web sites: their configuration; what they serve is in package web.")
	s.ask(ask{method: "GET", target: "/bucket?website"})
	s.ask(ask{method: "PUT", target: "/bucket?website", body: websiteXML})
	s.ask(ask{method: "GET", target: "/bucket?website"})
	s.ask(ask{
		method: "PUT",
		target: "/bucket?website",
		body: `<WebsiteConfiguration>` +
			`<RedirectAllRequestsTo><HostName>example.org</HostName></RedirectAllRequestsTo>` +
			`</WebsiteConfiguration>`,
	})
	s.ask(ask{method: "GET", target: "/bucket?website"})
	s.ask(ask{method: "DELETE", target: "/bucket?website"})
	s.ask(ask{
		method:  "PUT",
		target:  "/bucket/moved",
		headers: []string{"X-Amz-Website-Redirect-Location: /new"},
	})
	s.ask(ask{method: "HEAD", target: "/bucket/moved"})
}

func TestBadWebsite(t *testing.T) {
	w := newWorld(t)
	put := func(inside string) ask {
		return ask{
			method: "PUT",
			target: "/bucket?website",
			body:   "<WebsiteConfiguration>" + inside + "</WebsiteConfiguration>",
		}
	}
	const index = "<IndexDocument><Suffix>i</Suffix></IndexDocument>"
	rule := func(inside string) ask {
		return put(index + "<RoutingRules><RoutingRule>" + inside + "</RoutingRule></RoutingRules>")
	}
	w.put("a", "x")
	for _, tt := range []struct {
		name   string
		status int
		code   string
		ask    ask
	}{
		{name: "nothing", status: 400, code: "InvalidArgument", ask: put("")},
		{name: "cut off", status: 400, code: "MalformedXML", ask: put("<IndexDocument>")},
		{
			name:   "index with a slash",
			status: 400,
			code:   "InvalidArgument",
			ask:    put("<IndexDocument><Suffix>a/b</Suffix></IndexDocument>"),
		},
		{
			name:   "redirect without code",
			status: 400,
			code:   "InvalidArgument",
			ask:    rule("<Redirect><HttpRedirectCode>soon</HttpRedirectCode></Redirect>"),
		},
		{
			name:   "too large",
			status: 400,
			code:   "MaxMessageLengthExceeded",
			ask: put(strings.Repeat(" ",
				websiteBodyMax)),
		},
		{
			name:   "location of another kind",
			status: 400,
			code:   "InvalidRedirectLocation",
			ask: ask{
				method:  "PUT",
				target:  "/bucket/a",
				headers: []string{"X-Amz-Website-Redirect-Location: new"},
			},
		},
	} {
		t.Run(tt.name, func(t *testing.T) { w.refused(tt.status, tt.code, tt.ask) })
	}
}
