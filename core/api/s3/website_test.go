package s3

import (
	"reflect"
	"strings"
	"testing"
)

const websiteXML = `<WebsiteConfiguration xmlns="` + xmlNamespace + `">` +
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
	s.ask(ask{method: "PUT", target: "/bucket?website", body: `<WebsiteConfiguration>` +
		`<RedirectAllRequestsTo><HostName>example.org</HostName></RedirectAllRequestsTo>` +
		`</WebsiteConfiguration>`})
	s.ask(ask{method: "GET", target: "/bucket?website"})
	s.ask(ask{method: "DELETE", target: "/bucket?website"})
	s.ask(ask{method: "PUT", target: "/bucket/moved",
		headers: []string{"X-Amz-Website-Redirect-Location: /new"}})
	s.ask(ask{method: "HEAD", target: "/bucket/moved"})
}

func TestBadWebsite(t *testing.T) {
	w := newWorld(t)
	put := func(inside string) ask {
		return ask{method: "PUT", target: "/bucket?website",
			body: "<WebsiteConfiguration>" + inside + "</WebsiteConfiguration>"}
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
		{"nothing", 400, "InvalidArgument", put("")},
		{"cut off", 400, "MalformedXML", put("<IndexDocument>")},
		{"index with a slash", 400, "InvalidArgument",
			put("<IndexDocument><Suffix>a/b</Suffix></IndexDocument>")},
		{"redirect without code", 400, "InvalidArgument",
			rule("<Redirect><HttpRedirectCode>soon</HttpRedirectCode></Redirect>")},
		{"too large", 400, "MaxMessageLengthExceeded", put(strings.Repeat(" ", websiteBodyMax))},
		{"location of another kind", 400, "InvalidRedirectLocation", ask{method: "PUT", target: "/bucket/a",
			headers: []string{"X-Amz-Website-Redirect-Location: new"}}},
	} {
		t.Run(tt.name, func(t *testing.T) { w.refused(tt.status, tt.code, tt.ask) })
	}
}

//fuzz:others
func FuzzWebsiteXML(f *testing.F) {
	f.Add([]byte(websiteXML))
	f.Add([]byte("<WebsiteConfiguration><RedirectAllRequestsTo><HostName>a</HostName>" +
		"<Protocol>http</Protocol></RedirectAllRequestsTo></WebsiteConfiguration>"))
	f.Fuzz(func(t *testing.T, b []byte) {
		site, err := parseWebsite(b)
		if err != nil {
			if f := toAPIError(err, true); f.status >= 500 || len(f.clientMessage()) > 9000 {
				t.Fatalf("%q: %v", b, err)
			}
			return
		}
		var d xmlWriter
		d.writeWebsite(site)
		again, err := parseWebsite(d.b)
		if err != nil || !reflect.DeepEqual(site, again) {
			t.Fatalf("%+v came back as %+v, %v", site, again, err)
		}
	})
}
