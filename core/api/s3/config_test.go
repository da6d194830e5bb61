package s3_test

import (
	"regexp"
	"strings"
	"testing"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/s3xml"
)

// configurations lists documents that must be returned exactly as they were written, by sub-resource. missing
// is the error code after a Delete, if the sub-resource can be absent.
var configurations = []struct{ param, missing, document string }{
	{param: "lifecycle", missing: "NoSuchLifecycleConfiguration", document: wholeLifecycle},
	{param: "lifecycle", missing: "NoSuchLifecycleConfiguration", document: filteredLifecycle("")},
	{
		param:    "lifecycle",
		missing:  "NoSuchLifecycleConfiguration",
		document: filteredLifecycle("<And><Prefix>a</Prefix></And>"),
	},
	{
		param:   "lifecycle",
		missing: "NoSuchLifecycleConfiguration",
		document: filteredLifecycle("<And><Prefix></Prefix><Tag><Key>a</Key>" +
			"<Value></Value></Tag><ObjectSizeGreaterThan>0</ObjectSizeGreaterThan></And>"),
	},
	{
		param:   "lifecycle",
		missing: "NoSuchLifecycleConfiguration",
		document: strings.Replace(filteredLifecycle(""),
			"<Days>1</Days>", "<ExpiredObjectDeleteMarker>false</ExpiredObjectDeleteMarker>", 1),
	},
	{
		param:   "cors",
		missing: "NoSuchCORSConfiguration",
		document: "<CORSConfiguration><CORSRule><ID>a</ID><AllowedOrigin>*</AllowedOrigin>" +
			"<AllowedMethod>PUT</AllowedMethod><AllowedMethod>GET</AllowedMethod>" +
			"<AllowedHeader>x-AMZ-*</AllowedHeader><MaxAgeSeconds>0</MaxAgeSeconds></CORSRule></CORSConfiguration>",
	},
	{
		param:   "website",
		missing: "NoSuchWebsiteConfiguration",
		document: "<WebsiteConfiguration><IndexDocument><Suffix>i</Suffix>" +
			"</IndexDocument><ErrorDocument><Key>e</Key></ErrorDocument><RoutingRules><RoutingRule><Condition>" +
			"<KeyPrefixEquals></KeyPrefixEquals></Condition><Redirect><HostName>h</HostName><ReplaceKeyPrefixWith>" +
			"</ReplaceKeyPrefixWith></Redirect></RoutingRule></RoutingRules></WebsiteConfiguration>",
	},
	{
		param:    "tagging",
		missing:  "NoSuchTagSet",
		document: "<Tagging><TagSet><Tag><Key>a</Key><Value></Value></Tag></TagSet></Tagging>",
	},
	{
		param:    "ownershipControls",
		missing:  "OwnershipControlsNotFoundError",
		document: ownershipXML("BucketOwnerEnforced"),
	},
	{param: "ownershipControls", missing: "OwnershipControlsNotFoundError", document: ownershipXML("ObjectWriter")},
	{
		param:   "publicAccessBlock",
		missing: "NoSuchPublicAccessBlockConfiguration",
		document: "<PublicAccessBlockConfiguration>" +
			"<BlockPublicAcls>true</BlockPublicAcls><IgnorePublicAcls>false</IgnorePublicAcls>" +
			"<BlockPublicPolicy>true</BlockPublicPolicy>" +
			"<RestrictPublicBuckets>false</RestrictPublicBuckets></PublicAccessBlockConfiguration>",
	},
	{param: "versioning", document: "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"},
	{
		param: "versioning",
		document: "<VersioningConfiguration><Status>Suspended</Status><MfaDelete>Disabled</MfaDelete>" +
			"</VersioningConfiguration>",
	},
	{
		param: "object-lock",
		document: "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>" +
			"<DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention>" +
			"</Rule></ObjectLockConfiguration>",
	},
	{param: "encryption", document: encryptionXML("<BucketKeyEnabled>true</BucketKeyEnabled>")},
	{param: "encryption", document: encryptionXML("<BucketKeyEnabled>false</BucketKeyEnabled>" + blockedSSECXML)},
}

const blockedSSECXML = "<BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType></BlockedEncryptionTypes>"

func filteredLifecycle(filter string) string {
	return strings.Replace(lifecycleXML("<Expiration><Days>1</Days></Expiration>"), "<Filter/>",
		"<Filter>"+filter+"</Filter>", 1)
}

func ownershipXML(value string) string {
	return "<OwnershipControls><Rule><ObjectOwnership>" + value + "</ObjectOwnership></Rule></OwnershipControls>"
}

func encryptionXML(options string) string {
	return "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256" +
		"</SSEAlgorithm></ApplyServerSideEncryptionByDefault>" + options + "</Rule></ServerSideEncryptionConfiguration>"
}

// checkConfiguration checks that a Get of target returns the document.
func (w *world) checkConfiguration(target, document string) {
	w.t.Helper()
	_, body := w.must(200, ask{method: "GET", target: target})
	got, err := s3xml.Canonicalize([]byte(body))
	if want, _ := s3xml.Canonicalize([]byte(document)); got != want || err != nil {
		w.t.Errorf("GET %s: %v\n got %s\nwant %s", target, err, got, want)
	}
}

// TestConfigurations checks that every configuration is returned as it was written, that an unknown element
// anywhere in it is rejected without changing it, and that it is gone after a Delete.
func TestConfigurations(t *testing.T) {
	for _, c := range configurations {
		t.Run(c.param, func(t *testing.T) {
			w := newWorld(t)
			w.config.Encrypted = func() bool { return true }
			w.restart()
			if c.param == "object-lock" {
				w.enableVersioning()
			}
			target := "/bucket?" + c.param
			w.must(200+4*oneIf(c.param == "tagging"), ask{method: "PUT", target: target, body: c.document})
			for _, at := range regexp.MustCompile("</").FindAllStringIndex(c.document, -1) {
				body := c.document[:at[0]] + "<Unknown/>" + c.document[at[0]:]
				answer := w.refused(400, "MalformedXML", ask{method: "PUT", target: target, body: body})
				if !strings.Contains(answer, "cannot contain Unknown") {
					t.Errorf("the error does not name the element: %s", answer)
				}
			}
			w.checkConfiguration(target, c.document)
			if c.missing == "" {
				return
			}
			for range 2 {
				w.must(204, ask{method: "DELETE", target: target})
				w.refused(404, c.missing, ask{method: "GET", target: target})
			}
		})
	}
}

// TestInvalidConfigurations checks the error codes that Amazon S3 returns for invalid configurations.
func TestInvalidConfigurations(t *testing.T) {
	site := func(rest string) string {
		return "<WebsiteConfiguration><IndexDocument><Suffix>i</Suffix></IndexDocument>" + rest +
			"</WebsiteConfiguration>"
	}
	w := newWorld(t)
	w.config.Encrypted = func() bool { return true }
	w.restart()
	for _, c := range []struct{ param, code, document string }{
		{param: "lifecycle", code: "MalformedXML", document: filteredLifecycle("<Prefix>a</Prefix><Prefix></Prefix>")},
		{param: "ownershipControls", code: "MalformedXML", document: ownershipXML("Somebody")},
		{param: "ownershipControls", code: "MalformedXML", document: "<OwnershipControls/>"},
		{
			param:    "ownershipControls",
			code:     "MalformedXML",
			document: strings.Replace(ownershipXML("ObjectWriter"), "<Rule>", "<Rule/><Rule>", 1),
		},
		{param: "encryption", code: "MalformedXML", document: "<ServerSideEncryptionConfiguration/>"},
		{param: "encryption", code: "MalformedXML", document: encryptionXML("</Rule><Rule>")},
		{
			param: "encryption",
			code:  "InvalidArgument",
			document: strings.Replace(encryptionXML(""), "<SSEA",
				"<KMSMasterKeyID>k"+"</KMSMasterKeyID><SSEA", 1),
		},
		{param: "versioning", code: "IllegalVersioningConfigurationException", document: "<VersioningConfiguration/>"},
		{param: "cors", code: "MalformedXML", document: "<CORSConfiguration/>"},
		{param: "website", code: "MalformedXML", document: site("<RoutingRules/>")},
		{
			param: "website",
			code:  "InvalidRequest",
			document: site("<RoutingRules><RoutingRule><Condition/><Redirect><HostName>h" +
				"</HostName></Redirect></RoutingRule></RoutingRules>"),
		},
	} {
		w.refused(400, c.code, ask{method: "PUT", target: "/bucket?" + c.param, body: c.document})
	}
}

// TestTransitionMinimumHeader checks that the default minimum object size is returned as it was written.
func TestTransitionMinimumHeader(t *testing.T) {
	w := newWorld(t)
	put := ask{method: "PUT", target: "/bucket?lifecycle", body: wholeLifecycle}
	for _, c := range []struct{ sent, want string }{
		{sent: "varies_by_storage_class", want: "varies_by_storage_class"},
		{want: "all_storage_classes_128K"},
		{sent: "all_storage_classes_128K", want: "all_storage_classes_128K"},
	} {
		if put.headers = nil; c.sent != "" {
			put.headers = []string{operation.HeaderTransitionMinimum + ": " + c.sent}
		}
		for _, a := range []ask{put, {method: "GET", target: put.target}} {
			if resp, _ := w.must(200, a); resp.Header.Get(operation.HeaderTransitionMinimum) != c.want {
				t.Errorf("%s after sending %q: %v, want %s", a.method, c.sent, resp.Header, c.want)
			}
		}
	}
	put.headers = []string{operation.HeaderTransitionMinimum + ": small"}
	w.refused(400, "InvalidRequest", put)
}

// TestBlockedSSEC checks that a bucket can block new SSE-C uploads, and that existing objects stay readable.
func TestBlockedSSEC(t *testing.T) {
	w := newWorld(t)
	w.config.Encrypted = func() bool { return true }
	w.restart()
	with := func(method, target string) ask {
		return ask{method: method, target: target, headers: customer(ssecPrefix, alice), tamper: byTLS}
	}
	w.must(200, with("PUT", "/bucket/a"))
	w.must(200, ask{method: "PUT", target: "/bucket?encryption", body: encryptionXML(blockedSSECXML)})
	w.refused(403, "AccessDenied", with("PUT", "/bucket/b"))
	w.refused(403, "AccessDenied", with("POST", "/bucket/b?uploads"))
	w.must(200, with("GET", "/bucket/a"))
	w.must(204, ask{method: "DELETE", target: "/bucket?encryption"})
	w.checkConfiguration("/bucket?encryption", encryptionXML("<BucketKeyEnabled>false</BucketKeyEnabled>"))
	w.must(200, with("PUT", "/bucket/b"))
}

// TestCreateBucketWithTags checks that a bucket gets the tags of CreateBucket, and that invalid tags create no
// bucket.
func TestCreateBucketWithTags(t *testing.T) {
	const tag = "<Tag><Key>team</Key><Value>ops</Value></Tag>"
	create := func(tags string) ask {
		return ask{
			method: "PUT",
			target: "/tagged",
			body:   "<CreateBucketConfiguration><Tags>" + tags + "</Tags></CreateBucketConfiguration>",
		}
	}
	w := newWorld(t)
	w.refused(400, "InvalidTag", create(tag+tag))
	w.refused(400, "MalformedXML", create(tag+"<Unknown/>"))
	w.must(404, ask{method: "HEAD", target: "/tagged"})
	w.must(200, create(tag))
	w.checkConfiguration("/tagged?tagging", "<Tagging><TagSet>"+tag+"</TagSet></Tagging>")
	w.config.Region = "us-east-1" // where repeating a plain CreateBucket succeeds
	w.restart()
	w.must(200, ask{method: "PUT", target: "/tagged"})
	w.refused(409, "BucketAlreadyOwnedByYou", create(tag))
}

// FuzzSettingXML checks that no document for a small setting causes an internal error.
//
//fuzz:others
func FuzzSettingXML(f *testing.F) {
	f.Add(encryptionXML(blockedSSECXML))
	f.Add(ownershipXML("ObjectWriter"))
	f.Add(publicACLXML)
	f.Fuzz(func(t *testing.T, body string) {
		w := newWorld(t)
		for _, param := range []string{"encryption", "ownershipControls", "acl", "versioning"} {
			if resp := w.do(ask{method: "PUT", target: "/bucket?" + param, body: body}); resp.StatusCode == 500 {
				t.Fatalf("%s: %s", param, text(resp))
			}
		}
	})
}

// A client that signs for the region "auto" names it in its requests too.
func TestBucketsInRegionAuto(t *testing.T) {
	w := newWorld(t)
	w.must(200, ask{
		method: "PUT",
		target: "/fresh",
		body:   "<CreateBucketConfiguration><LocationConstraint>auto</LocationConstraint></CreateBucketConfiguration>",
	})
	if _, body := w.must(200, ask{method: "GET", target: "/?bucket-region=auto"}); !strings.Contains(body, "fresh") {
		t.Errorf("the listing lacks the bucket: %s", body)
	}
}
