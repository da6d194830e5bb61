package s3_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"granary/core/api/s3"
	"granary/core/lib/limit"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
)

// setPolicy gives the bucket a policy of these statements.
func (w *world) setPolicy(statements ...string) {
	w.t.Helper()
	p, err := policy.Parse("bucket", `{"Version":"2012-10-17","Statement":[`+strings.Join(statements,
		",")+`]}`)
	if err != nil {
		w.t.Fatal(err)
	}
	w.withBucket(func(ctx context.Context, b bucket.Bucket) error { return w.buckets.SetPolicy(ctx, b, p) })
}

// allowed returns a statement.
func allowed(effect, principal, action, resource string) string {
	return fmt.Sprintf(`{"Effect":%q,"Principal":{"AWS":%q},"Action":%q,"Resource":%q}`, effect, principal, action,
		"arn:aws:s3:::bucket"+resource)
}

const everything = `{"Effect":"Allow","Principal":"*","Action":"*","Resource":"*"}`

// TestAnonymousAccess checks that anonymous clients can do what the policy allows to everyone, and cannot
// discover which objects and buckets exist.
func TestAnonymousAccess(t *testing.T) {
	w := newWorld(t)
	w.put("web/a", "hello")
	w.put("b", "secret")
	get := func(target string) ask { return ask{method: "GET", target: target, key: "-"} }
	for _, target := range []string{"/", "/bucket", "/bucket/web/a", "/bucket/absent", "/nowhere",
		"/nowhere/a"} {
		if body := w.refused(403, "AccessDenied", get(target)); !strings.Contains(body,
			"This resource is not public") {
			t.Errorf("%s: %s", target, body)
		}
	}
	w.setPolicy(allowed("Allow", "*", "s3:GetObject", "/web/*"), allowed("Allow", "*", "s3:ListBucket", ""))
	if _, body := w.must(200, get("/bucket/web/a")); body != "hello" {
		t.Errorf("got %q", body)
	}
	w.must(200, ask{method: "HEAD", target: "/bucket/web/a", key: "-"})
	w.must(200, ask{method: "HEAD", target: "/bucket", key: "-"})
	w.must(200, get("/bucket?list-type=2&prefix=web/"))
	w.refused(404, "NoSuchKey", get("/bucket/web/absent"))
	w.refused(403, "AccessDenied", get("/bucket/b"))
	w.refused(403, "AccessDenied", get("/bucket?uploads"))
	w.refused(400, "InvalidRequest", get("/bucket/web/a?response-content-type=text/html"))
	w.refused(403, "AccessDenied", ask{method: "PUT", target: "/bucket/web/a", body: "x", key: "-"})
}

// TestAnonymousCannotAdministerBucket checks that a policy that allows everything lets anonymous clients read
// and write, but not take over the bucket.
func TestAnonymousCannotAdministerBucket(t *testing.T) {
	w := newWorld(t)
	w.setPolicy(everything)
	w.must(200, ask{method: "PUT", target: "/bucket/a", body: "x", key: "-"})
	w.must(200, ask{method: "GET", target: "/bucket/a", key: "-"})
	w.must(204, ask{method: "DELETE", target: "/bucket/a", key: "-"})
	for _, a := range []ask{
		{method: "DELETE", target: "/bucket"}, {method: "PUT", target: "/bucket"}, {
			method: "GET",
			target: "/",
		},
		putRules(corsXML("*", "GET", "")),
		{method: "POST", target: "/bucket?delete", body: "<Delete><Object><Key>b</Key></Object></Delete>"},
	} {
		a.key = "-"
		w.refused(403, "AccessDenied", a)
	}
}

// TestAnonymousConcurrencyLimit checks that anonymous requests beyond the limit get SlowDown while signed
// requests are served.
func TestAnonymousConcurrencyLimit(t *testing.T) {
	w := newWorld(t)
	w.setPolicy(everything)
	w.put("a", "x")
	get := ask{method: "GET", target: "/bucket/a", key: "-"}
	others := limit.Client{}
	for range 1024 {
		if !s3.AnonymousRequestsForTest(w.h).TryAcquire(others) {
			t.Fatal("the share is not 1024")
		}
	}
	w.refused(503, "SlowDown", get)
	w.must(200, ask{method: "GET", target: "/bucket/a"})
	s3.AnonymousRequestsForTest(w.h).Release(others, 1)
	w.must(200, get)
	w.must(200, get) // the first has given its place back
}

// TestPolicyForAccessKeys checks that a policy can give one key access to a prefix, and deny another key what
// its grant allows.
func TestPolicyForAccessKeys(t *testing.T) {
	w := newWorld(t)
	w.put("home/a", "x")
	w.put("b", "y")
	w.setPolicy(allowed("Allow", guestKey, "s3:*Object", "/home/*"))
	guest := func(method, target string, headers ...string) ask {
		return ask{method: method, target: target, headers: headers, key: guestKey}
	}
	w.must(200, guest("GET", "/bucket/home/a"))
	w.must(200, guest("PUT", "/bucket/home/b"))
	w.refused(403, "AccessDenied", guest("GET", "/bucket/b"))
	w.refused(403, "AccessDenied", guest("PUT", "/bucket/b"))
	w.must(200, guest("PUT", "/bucket/home/c", "X-Amz-Copy-Source: bucket/home/a"))
	w.refused(403, "AccessDenied", guest("PUT", "/bucket/home/c", "X-Amz-Copy-Source: bucket/b"))
	w.refused(403, "AccessDenied", guest("PUT", "/bucket/c", "X-Amz-Copy-Source: bucket/home/a"))
	many := guest("POST", "/bucket?delete")
	many.body = "<Delete><Object><Key>b</Key></Object><Object><Key>home/a</Key></Object></Delete>"
	if _, body := w.must(200, many); !strings.Contains(body, "<Deleted><Key>home/a</Key></Deleted>") ||
		!strings.Contains(body, "<Error><Key>b</Key><Code>AccessDenied</Code>") {
		t.Error(body)
	}
	w.grant(bucket.Grant{Read: true, Write: true})
	w.setPolicy(allowed("Deny", guestKey, "s3:DeleteObject", "/*"))
	w.must(200, guest("PUT", "/bucket/b"))
	if body := w.refused(403, "AccessDenied", guest("DELETE", "/bucket/b")); !strings.Contains(body,
		"statement 1 of the policy denies it") {
		t.Error(body)
	}
}

// TestPolicyConditions: policies can test the client's address and the parameters of a request.
func TestPolicyConditions(t *testing.T) {
	tests := []struct {
		condition string
		ask       ask
		status    int
	}{
		{
			condition: `"IpAddress":{"aws:SourceIp":"192.0.2.0/24"}`,
			ask:       ask{tamper: from("192.0.2.9:1234")},
			status:    200,
		},
		{
			condition: `"IpAddress":{"aws:SourceIp":"192.0.2.0/24"}`,
			ask:       ask{tamper: from("[::ffff:192.0.2.9]:1234")},
			status:    200,
		},
		{
			condition: `"IpAddress":{"aws:SourceIp":"192.0.2.0/24"}`,
			ask:       ask{tamper: from("198.51.100.9:1234")},
			status:    403,
		},
		{condition: `"Bool":{"aws:SecureTransport":"true"}`, ask: ask{}, status: 403},
		{condition: `"Bool":{"aws:SecureTransport":"false"}`, ask: ask{}, status: 200},
		{
			condition: `"StringLike":{"aws:Referer":"https://shop.example/*"}`,
			ask:       ask{headers: []string{"Referer: https://shop.example/x"}},
			status:    200,
		},
		{condition: `"StringLike":{"aws:Referer":"https://shop.example/*"}`, ask: ask{}, status: 403},
		{condition: `"StringEquals":{"s3:prefix":"a/"}`, ask: ask{target: "/bucket?prefix=a/"}, status: 200},
		{condition: `"StringEquals":{"s3:prefix":"a/"}`, ask: ask{target: "/bucket?prefix=b/"}, status: 403},
		{condition: `"NumericLessThan":{"s3:max-keys":"11"}`, ask: ask{target: "/bucket?max-keys=10"}, status: 200},
		{condition: `"DateLessThan":{"aws:CurrentTime":"2026-03-05"}`, ask: ask{}, status: 200},
		{condition: `"DateLessThan":{"aws:CurrentTime":"2026-03-04"}`, ask: ask{}, status: 403},
	}
	for _, tt := range tests {
		w := newWorld(t)
		w.setPolicy(`{"Effect":"Allow","Principal":"*","Action":"s3:ListBucket","Resource":"*",` +
			`"Condition":{` + tt.condition + `}}`)
		tt.ask.method, tt.ask.key = "GET", "-"
		if tt.ask.target == "" {
			tt.ask.target = "/bucket"
		}
		if resp := w.do(tt.ask); resp.StatusCode != tt.status {
			t.Errorf("%s: %d, want %d: %s", tt.condition, resp.StatusCode, tt.status, text(resp))
		}
	}
}

// The address of a local proxy that is not trusted gives its clients no access, and posing as one escapes no Deny.
func TestSourceAddressBehindProxy(t *testing.T) {
	const statement = `{"Effect":"%s","Principal":"*","Action":"s3:ListBucket","Resource":"*"%s}`
	for _, tt := range []struct {
		effect, operator, peer string
		direct, forwarded      int
	}{
		{"Allow", "IpAddress", "10.0.0.2:1234", 200, 403},
		{"Allow", "IpAddressIfExists", "10.0.0.2:1234", 200, 403},
		{"Allow", "IpAddress", "10.0.0.2:0", 200, 200}, // reported by a trusted proxy
		{"Allow", "IpAddress", "192.0.2.9:1234", 200, 200},
		{"Allow", "NotIpAddress", "10.0.0.2:1234", 403, 403},
		{"Deny", "NotIpAddress", "10.0.0.2:1234", 200, 403},
		{"Deny", "IpAddress", "10.0.0.2:1234", 403, 403},
		{"Deny", "IpAddress", "192.168.0.2:1234", 200, 200},
	} {
		w := newWorld(t)
		document := fmt.Sprintf(statement, tt.effect,
			`,"Condition":{"`+tt.operator+`":{"aws:SourceIp":["10.0.0.0/8","192.0.2.0/24"]}}`)
		if tt.effect == "Deny" {
			document += "," + fmt.Sprintf(statement, "Allow", "")
		}
		w.setPolicy(document)
		a := ask{method: "GET", target: "/bucket", key: "-", tamper: from(tt.peer)}
		direct := w.do(a).StatusCode
		a.headers = []string{"X-Forwarded-For: 198.51.100.9"}
		if forwarded := w.do(a).StatusCode; direct != tt.direct || forwarded != tt.forwarded {
			t.Errorf("%+v: status %d, and %d with the header", tt, direct, forwarded)
		}
	}
}

// TestPolicyOperations checks that the owner can put, get and delete a policy regardless of its Deny
// statements, and that errors name unsupported elements.
func TestPolicyOperations(t *testing.T) {
	w := newWorld(t)
	on := func(method, sub, body string) ask {
		return ask{method: method, target: "/bucket?" + sub, body: body}
	}
	w.refused(404, "NoSuchBucketPolicy", on("GET", "policy", ""))
	w.refused(404, "NoSuchBucketPolicy", on("GET", "policyStatus", ""))
	if body := w.refused(400, "MalformedPolicy", on("PUT", "policy",
		`{"Statement":{"Effect":"Maybe"}}`)); !strings.
		Contains(body, "statement 1: Effect: want Allow or Deny") {
		t.Error(body)
	}
	const denied = `{"Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:*","Resource":"*"}]}`
	w.must(204, on("PUT", "policy", denied))
	w.refused(403, "AccessDenied", ask{method: "GET", target: "/bucket"})
	if resp, body := w.must(200, on("GET", "policy", "")); body != denied ||
		resp.Header.Get("Content-Type") != "application/json" {
		t.Errorf("%s, %v", body, resp.Header)
	}
	w.refused(403, "AccessDenied", on("GET", "policyStatus", ""))
	w.must(204, on("PUT", "policy", `{"Statement":[`+everything+`]}`))
	if _, body := w.must(200, on("GET", "policyStatus", "")); !strings.Contains(body, "<IsPublic>true</IsPublic>") {
		t.Error(body)
	}
	w.must(204, on("DELETE", "policy", ""))
	w.must(200, ask{method: "GET", target: "/bucket"})
	w.refused(404, "NoSuchBucketPolicy", on("GET", "policy", ""))
}

// TestPublicAccessBlock checks that a public access block rejects new public policies and ACLs, and disables
// existing ones.
func TestPublicAccessBlock(t *testing.T) {
	w := newWorld(t)
	w.put("a", "x")
	block := func(element string) ask {
		return ask{
			method: "PUT",
			target: "/bucket?publicAccessBlock",
			body: "<PublicAccessBlockConfiguration><" + element + ">true</" + element +
				"></PublicAccessBlockConfiguration>",
		}
	}
	get := ask{method: "GET", target: "/bucket/a", key: "-"}
	public := ask{method: "PUT", target: "/bucket?policy", body: `{"Statement":[` + everything + `]}`}
	w.refused(404, "NoSuchPublicAccessBlockConfiguration", ask{
		method: "GET",
		target: "/bucket?publicAccessBlock",
	})
	w.must(200, block("BlockPublicPolicy"))
	w.refused(403, "AccessDenied", public)
	w.must(200, block("BlockPublicAcls"))
	w.refused(403, "AccessDenied", ask{
		method:  "PUT",
		target:  "/bucket/b",
		headers: []string{"X-Amz-Acl: public-read"},
	})
	w.must(204, public)
	w.must(200, get)
	w.must(200, block("RestrictPublicBuckets"))
	w.refused(403, "AccessDenied", get)
	if _, body := w.must(200, ask{
		method: "GET",
		target: "/bucket?publicAccessBlock",
	}); !strings.Contains(body,
		"<BlockPublicPolicy>false</BlockPublicPolicy><RestrictPublicBuckets>true</RestrictPublicBuckets>") {
		t.Error(body)
	}
	w.must(204, ask{method: "DELETE", target: "/bucket?publicAccessBlock"})
	w.must(200, get)
}

// TestACL checks that disabled ACLs reflect the grants and policy, and are accepted only if they request
// existing permissions.
func TestACL(t *testing.T) {
	w := newWorld(t)
	w.put("a", "x")
	w.grant(bucket.Grant{Read: true, Write: true})
	put := func(target, acl string) ask {
		return ask{method: "PUT", target: target, headers: []string{"X-Amz-Acl: " + acl}}
	}
	for _, target := range []string{"/bucket?acl", "/bucket/a?acl", "/bucket/b"} {
		w.must(200, put(target, "private"))
		if body := w.refused(400, "AccessControlListNotSupported", put(target,
			"public-read")); !strings.Contains(body, "granary bucket public") {
			t.Error(body)
		}
	}
	w.refused(400, "AccessControlListNotSupported", ask{
		method:  "PUT",
		target:  "/bucket/b",
		headers: []string{"X-Amz-Grant-Full-Control: id=GKGUEST"},
	})
	w.refused(404, "NoSuchKey", ask{method: "GET", target: "/bucket/absent?acl"})

	w.setPolicy(allowed("Allow", "*", "s3:GetObject", "/*"))
	w.must(200, put("/bucket/b", "public-read"))
	w.must(200, put("/bucket/a?acl", "public-read"))
	w.refused(400, "AccessControlListNotSupported", put("/bucket?acl", "public-read"))
	entry := func(who, may string) string {
		return who + "</ID></Grantee><Permission>" + may +
			"</Permission>"
	}
	_, list := w.must(200, ask{method: "GET", target: "/bucket?acl"})
	_, object := w.must(200, ask{method: "GET", target: "/bucket/a?acl"})
	for _, want := range []string{entry(adminKey, "FULL_CONTROL"), entry(guestKey, "READ"), entry(guestKey, "WRITE")} {
		if !strings.Contains(list, want) {
			t.Errorf("%s is not in %s", want, list)
		}
	}
	if strings.Contains(list, "AllUsers") || strings.Contains(object, "WRITE") || !strings.Contains(object,
		"AllUsers</URI></Grantee><Permission>READ</Permission>") {
		t.Errorf("bucket: %s\nobject: %s", list, object)
	}
	w.must(200, ask{method: "PUT", target: "/bucket/a?acl", body: object[strings.Index(object, "<Access"):]})
	w.refused(400, "AccessControlListNotSupported", ask{
		method: "PUT",
		target: "/bucket?acl",
		body:   strings.Replace(list, "<Permission>WRITE<", "<Permission>WRITE_ACP<", 1),
	})
}
