package buckets

import (
	"reflect"
	"testing"

	"granary/core/api/s3/internal/s3err"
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

//fuzz:others
func FuzzWebsiteXML(f *testing.F) {
	f.Add([]byte(websiteXML))
	f.Add([]byte("<WebsiteConfiguration><RedirectAllRequestsTo><HostName>a</HostName>" +
		"<Protocol>http</Protocol></RedirectAllRequestsTo></WebsiteConfiguration>"))
	f.Fuzz(func(t *testing.T, b []byte) {
		site, err := parseWebsite(b)
		if err != nil {
			if f := s3err.From(err, true); f.Status >= 500 || len(f.ClientMessage()) > 9000 {
				t.Fatalf("%q: %v", b, err)
			}
			return
		}
		var d s3xml.Writer
		d.OpenRoot("WebsiteConfiguration")
		writeWebsite(&d, site)
		d.Close("WebsiteConfiguration")
		again, err := parseWebsite(d.Buf)
		if err != nil || !reflect.DeepEqual(site, again) {
			t.Fatalf("%+v came back as %+v, %v", site, again, err)
		}
	})
}
