package s3_test

import (
	"crypto/tls"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"
)

// denyIf returns a statement that denies an action on all objects under a condition.
func denyIf(action, condition string) string {
	return `{"Effect":"Deny","Principal":"*","Action":"` + action + `","Resource":"arn:aws:s3:::bucket/*",` +
		`"Condition":{` + condition + `}}`
}

// beginUpload creates an upload of the key k, and returns the requests for its only part and its completion.
func (w *world) beginUpload(headers ...string) (part, complete ask) {
	w.t.Helper()
	_, body := w.must(200, ask{method: "POST", target: "/bucket/k?uploads", headers: headers})
	_, id, _ := strings.Cut(body, "<UploadId>")
	id, _, _ = strings.Cut(id, "<")
	return ask{method: "PUT", target: "/bucket/k?partNumber=1&uploadId=" + id, body: "x"},
		ask{
			method: "POST",
			target: "/bucket/k?uploadId=" + id,
			body: "<CompleteMultipartUpload><Part>" +
				"<PartNumber>1</PartNumber><ETag>" + md5Of("x") + "</ETag></Part></CompleteMultipartUpload>",
		}
}

// The parts and the completion of an upload are authorized with the headers that created it.
func TestPolicyOnPartsUsesHeadersOfUpload(t *testing.T) {
	for header, condition := range map[string]string{
		"X-Amz-Server-Side-Encryption: AES256": `"StringNotEquals":{"s3:x-amz-server-side-encryption":"AES256"}`,
		"X-Amz-Acl: bucket-owner-full-control": `"StringNotEquals":{"s3:x-amz-acl":"bucket-owner-full-control"}`,
		"X-Amz-Storage-Class: STANDARD":        `"Null":{"s3:x-amz-storage-class":"true"}`,
		"X-Amz-Tagging: team=a":                `"StringNotEquals":{"s3:RequestObjectTag/team":"a"}`,
		"X-Amz-Object-Lock-Legal-Hold: ON":     `"StringNotEquals":{"s3:object-lock-legal-hold":"ON"}`,
	} {
		t.Run(header, func(t *testing.T) {
			w := newWorld(t)
			w.config.Encrypted = func() bool { return true }
			w.restart()
			w.enableObjectLock()
			plainPart, plainComplete := w.beginUpload()
			w.must(200, plainPart)
			w.setPolicy(denyIf("s3:PutObject", condition))
			w.refused(403, "AccessDenied", ask{method: "POST", target: "/bucket/k?uploads"})
			w.refused(403, "AccessDenied", plainPart)
			w.refused(403, "AccessDenied", plainComplete)
			if plainComplete.headers = []string{header}; w.do(plainComplete).StatusCode == 200 {
				t.Error("a header of the completion replaced that of the upload")
			}

			part, complete := w.beginUpload(header)
			w.must(200, part)
			w.must(200, complete)
			resp, _ := w.must(200, ask{method: "HEAD", target: "/bucket/k"})
			if resp.Header["X-Granary-Upload-Request"] != nil {
				t.Errorf("the object has the upload's internal header: %v", resp.Header)
			}
		})
	}
}

// This is the policy with which the S3 user guide enforces conditional writes.
func TestPolicyEnforcesConditionalWrites(t *testing.T) {
	w := newWorld(t)
	w.setPolicy(denyIf("s3:PutObject",
		`"Null":{"s3:if-none-match":"true"},"Bool":{"s3:ObjectCreationOperation":"true"}`))
	w.refused(403, "AccessDenied", ask{method: "PUT", target: "/bucket/a", body: "x"})
	w.must(200, ask{method: "PUT", target: "/bucket/a", body: "x", headers: []string{"If-None-Match: *"}})
	w.must(200, w.presigned("PUT", "/bucket/b", url.Values{"If-None-Match": {"*"}}, "x"))
	w.refused(403, "AccessDenied", ask{
		method:  "PUT",
		target:  "/bucket/c",
		headers: []string{"X-Amz-Copy-Source: bucket/a"},
	})
	part, complete := w.beginUpload()
	w.must(200, part)
	w.refused(403, "AccessDenied", complete)
	complete.headers = []string{"If-None-Match: *"}
	w.must(200, complete)
}

func TestPolicyOnSignatureAndConnection(t *testing.T) {
	w := newWorld(t)
	w.put("k", "x")
	get, link := ask{method: "GET", target: "/bucket/k"}, w.presigned("GET", "/bucket/k", nil, "")
	withTLS := func(version uint16) ask {
		a := get
		a.tamper = func(r *http.Request) { r.TLS = &tls.ConnectionState{Version: version} }
		return a
	}
	w.env.wall = w.env.wall.Add(10 * time.Minute)
	for _, tt := range []struct {
		condition       string
		allowed, denied ask
	}{
		{condition: `"StringNotEquals":{"s3:authType":"REST-HEADER"}`, allowed: get, denied: link},
		{
			condition: `"NumericGreaterThan":{"s3:signatureAge":599000}`,
			allowed: w.presigned("GET", "/bucket/k", nil,
				""),
			denied: link,
		},
		{condition: `"StringEquals":{"s3:x-amz-content-sha256":"UNSIGNED-PAYLOAD"}`, allowed: get, denied: link},
		{
			condition: `"StringEquals":{"s3:signatureversion":"AWS4-HMAC-SHA256","s3:authType":"REST-HEADER"}`,
			allowed:   link,
			denied:    get,
		},
		{
			condition: `"NumericLessThan":{"s3:TlsVersion":1.3}`,
			allowed:   withTLS(tls.VersionTLS13),
			denied:    withTLS(tls.VersionTLS12),
		},
	} {
		w.setPolicy(denyIf("s3:GetObject", tt.condition))
		if a, d := w.do(tt.allowed).StatusCode, w.do(tt.denied).StatusCode; a != 200 || d != 403 {
			t.Errorf("%s: status %d and %d, want 200 and 403", tt.condition, a, d)
		}
	}
}

// The object lock keys refer to the lock in the body of a request, whatever its headers claim.
func TestPolicyOnLockInBody(t *testing.T) {
	retention := func(mode string) ask {
		return ask{
			method:  "PUT",
			target:  "/bucket/k?retention",
			headers: []string{"X-Amz-Object-Lock-Mode: GOVERNANCE"},
			body: "<Retention><Mode>" + mode + "</Mode>" +
				"<RetainUntilDate>2030-01-01T00:00:00Z</RetainUntilDate></Retention>",
		}
	}
	hold := func(status string) ask {
		return ask{
			method:  "PUT",
			target:  "/bucket/k?legal-hold",
			headers: []string{"X-Amz-Object-Lock-Legal-Hold: ON"},
			body:    "<LegalHold><Status>" + status + "</Status></LegalHold>",
		}
	}
	for _, tt := range []struct {
		condition string
		ask       ask
		denied    bool
	}{
		{condition: `"StringEquals":{"s3:object-lock-mode":"COMPLIANCE"}`, ask: retention("COMPLIANCE"), denied: true},
		{condition: `"StringEquals":{"s3:object-lock-mode":"COMPLIANCE"}`, ask: retention("GOVERNANCE")},
		{
			condition: `"DateGreaterThan":{"s3:object-lock-retain-until-date":"2029-01-01"}`,
			ask:       retention("GOVERNANCE"),
			denied:    true,
		},
		{
			condition: `"DateGreaterThan":{"s3:object-lock-retain-until-date":"2031-01-01"}`,
			ask:       retention("GOVERNANCE"),
		},
		{condition: `"StringNotEquals":{"s3:object-lock-legal-hold":"ON"}`, ask: hold("OFF"), denied: true},
		{condition: `"StringEquals":{"s3:object-lock-legal-hold":"ON"}`, ask: hold("OFF")},
	} {
		w := newWorld(t)
		w.enableObjectLock()
		w.setPolicy(denyIf("s3:PutObject*", tt.condition))
		w.put("k", "x")
		_, body := w.must(200+203*oneIf(tt.denied), tt.ask)
		if strings.Contains(body, "of the policy denies it") != tt.denied {
			t.Errorf("%s, %s: want denied = %v: %s", tt.condition, tt.ask.body, tt.denied, body)
		}
	}
}

func TestPolicyWithKeyOfAnotherActionIsRefused(t *testing.T) {
	newWorld(t).refused(400, "MalformedPolicy", ask{
		method: "PUT",
		target: "/bucket?policy",
		body:   `{"Statement":` + denyIf("s3:GetObject", `"StringEquals":{"s3:RequestObjectTag/secret":"yes"}`) + `}`,
	})
}
