package s3_test

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	"granary/core/api/audit"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/sim/testtier"
)

// The tests in this file send every request that the AWS SDKs can make, so that a new feature of S3 cannot be
// accepted and dropped unnoticed. testdata/model.py explains how to move to a newer SDK.

//go:embed testdata/model.txt
var modelText string

// modelVersion returns the name and version of the SDK from which the model was taken.
func modelVersion() string {
	version, _, _ := strings.Cut(modelText, "\n")
	return version
}

// modelOperation is an operation of the SDK's model, with the names that its request can contain.
type modelOperation struct {
	name, method, uri string
	headers, params   []string
	requiredParams    []string
	elements          []string // paths from the root, such as Tagging/TagSet/Tag/Key
	baseline          *outcome // of the smallest request; nil until it is needed
}

func parseModel(t *testing.T) (all []*modelOperation) {
	var o *modelOperation
	for line := range strings.Lines(modelText) {
		switch f := strings.Fields(line); f[0] {
		case "botocore", "#":
		case "operation":
			o = &modelOperation{name: f[1], method: f[2], uri: f[3]}
			all = append(all, o)
		case "header":
			if strings.HasSuffix(f[1], "-") {
				f[1] += "name"
			}
			o.headers = append(o.headers, f[1])
		case "parameter":
			name, required := strings.CutSuffix(f[1], "!")
			if o.params = append(o.params, name); required {
				o.requiredParams = append(o.requiredParams, name)
			}
		case "element":
			o.elements = append(o.elements, f[1])
		default:
			t.Fatalf("unexpected line in the model: %s", line)
		}
	}
	if len(all) < 100 {
		t.Fatalf("the model has only %d operations", len(all))
	}
	return all
}

// sameRequests maps an operation to the one that serves it, where the two share a request.
var sameRequests = map[string]string{
	// Deprecated names.
	"GetBucketLifecycle":    "GetBucketLifecycleConfiguration",
	"PutBucketLifecycle":    "PutBucketLifecycleConfiguration",
	"GetBucketNotification": "GetBucketNotificationConfiguration",
	"PutBucketNotification": "PutBucketNotificationConfiguration",
	// Without the parameter id, these return the list.
	"ListBucketAnalyticsConfigurations":          "GetBucketAnalyticsConfiguration",
	"ListBucketIntelligentTieringConfigurations": "GetBucketIntelligentTieringConfiguration",
	"ListBucketInventoryConfigurations":          "GetBucketInventoryConfiguration",
	"ListBucketMetricsConfigurations":            "GetBucketMetricsConfiguration",
	// AWS tells these apart by the host.
	"ListDirectoryBuckets": "ListBuckets",
}

// servedName returns the name under which the endpoint serves the operation.
func (o *modelOperation) servedName() string { return cmp.Or(sameRequests[o.name], o.name) }

// find returns the operation's row in the table, or nil if it is not implemented.
func (o *modelOperation) find() *operation.Operation {
	for _, op := range operation.Implemented() {
		if op.Name == o.servedName() {
			return op
		}
	}
	return nil
}

const modelContent = "precious"

// modelBodies holds a valid body for the operations that need one.
var modelBodies = map[string]string{
	"PutObject":          "new",
	"UploadPart":         "new",
	"PutObjectTagging":   "<Tagging><TagSet/></Tagging>",
	"PutObjectRetention": "<Retention/>",
	"PutObjectLegalHold": "<LegalHold><Status>ON</Status></LegalHold>",
	"RestoreObject":      "<RestoreRequest/>",
	"DeleteObjects":      "<Delete><Object><Key>key</Key></Object></Delete>",
	"CompleteMultipartUpload": "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>" +
		md5Of(modelContent) + "</ETag></Part></CompleteMultipartUpload>",
}

// request returns the smallest request for the operation, on the resources of modelWorld.
func (o *modelOperation) request() ask {
	bucketName := "bucket"
	if o.name == "CreateBucket" {
		bucketName = "new"
	}
	a := ask{
		method: o.method,
		body:   modelBodies[o.name],
		target: strings.NewReplacer("{Bucket}", bucketName, "{Key+}", "key").Replace(o.uri),
	}
	for _, name := range o.requiredParams {
		value := "1"
		if name == "uploadId" {
			value = strings.TrimPrefix(lastUpload, "uploadId=")
		}
		a = withParam(a, name, value)
	}
	switch o.name {
	case "CopyObject":
		a.headers = []string{"x-amz-copy-source: bucket/source", "x-amz-metadata-directive: REPLACE",
			"x-amz-tagging-directive: REPLACE"}
	case "PutObjectAcl":
		a = withHeader(a, "x-amz-acl", "private")
	case "ListMultipartUploads":
		a = withParam(a, "key-marker", "a") // upload-op-marker applies only with it
	case "UploadPartCopy":
		a = withHeader(a, "x-amz-copy-source", "bucket/source")
	case "GetObjectAttributes":
		a = withHeader(a, "x-amz-object-attributes", "ETag")
	}
	return a
}

// withParam returns the request with a query parameter added or replaced.
func withParam(a ask, name, value string) ask {
	path, raw, _ := strings.Cut(a.target, "?")
	query, _ := url.ParseQuery(raw)
	query.Set(name, value)
	a.target = path + "?" + strings.ReplaceAll(query.Encode(), "+", "%20")
	return a
}

// withHeader returns the request with a header added or replaced.
func withHeader(a ask, name, value string) ask {
	isSame := func(h string) bool { return strings.HasPrefix(h, name+": ") }
	a.headers = append(slices.DeleteFunc(slices.Clone(a.headers), isSame), name+": "+value)
	return a
}

// modelWorld has a bucket with object lock, the objects "key" and "source", and an upload of "key" with one part.
var modelWorld = reusedWorld{setUp: func(w *world) {
	w.must(200, ask{method: "PUT", target: "/bucket/key", body: modelContent})
	w.must(200, ask{
		method:  "PUT",
		target:  "/bucket/source",
		body:    "source",
		headers: []string{"X-Amz-Storage-Class: GLACIER"},
	})
	w.createUpload("key")
	w.must(200, ask{method: "PUT", target: "/bucket/key?partNumber=1&" + lastUpload, body: modelContent})
	w.enableObjectLock()
}}

// outcome is the response to a request, and the content of the store afterwards.
type outcome struct {
	operation string
	status    int
	header    http.Header
	body      string
	stored    []any
	changed   bool // the request has changed the store
}

// outcomeOf sends one request to an unchanged model world.
func outcomeOf(t *testing.T, build func(*world) *http.Request) (o outcome) {
	t.Cleanup(modelWorld.discard)
	isReused := modelWorld.w != nil
	var before []any
	modelWorld.serve(t, func(w *world) *http.Request {
		w.config.Audit = func(e audit.Entry) { o.operation = cmp.Or(o.operation, e.Operation) }
		w.restart()
		before = w.stored()
		return build(w)
	}, func(w *world, resp *http.Response) {
		o.status = resp.StatusCode
		o.header = resp.Header
		o.body = text(resp)
		if o.operation == "CreateMultipartUpload" && o.status == 200 { // only the object shows the upload's headers
			target := "/bucket/key?uploadId=" + uploadElement.FindStringSubmatch(o.body)[1]
			w.do(ask{method: "PUT", target: target + "&partNumber=1", body: modelContent})
			w.do(ask{method: "POST", target: target, body: modelBodies["CompleteMultipartUpload"]})
		}
		o.stored = w.stored()
		o.changed = !reflect.DeepEqual(o.stored, before)
	})

	// The IDs and timestamps of a write depend on all earlier requests, so only those of a new world are comparable.
	if isReused && modelWorld.w == nil {
		return outcomeOf(t, build)
	}
	return o
}

// stored returns the settings of all buckets, and the metadata of the versions, uploads and parts in "bucket".
func (w *world) stored() (all []any) {
	w.withBucket(func(ctx context.Context, b bucket.Bucket) error {
		objects := w.host.Node.Objects()
		buckets, bucketsErr := w.buckets.LocalBuckets()
		versions, versionsErr := objects.Lister().ListVersions(ctx, b.ID, object.VersionsQuery{Max: 100})
		uploads, uploadsErr := objects.Uploads().ListUploads(ctx, b.ID, "", "", "", "", 100)
		all = []any{buckets, versions, uploads}
		for _, v := range versions.Versions {
			info, err := objects.Head(ctx, b.ID, v.Key, v.Version) // fails for a delete marker
			all = append(all, info, err != nil)
		}
		for _, u := range uploads.Uploads {
			parts, _, _, err := objects.Uploads().ListParts(ctx, b.ID, u.Key, u.ID, 0, 100)
			all, uploadsErr = append(all, parts), errors.Join(uploadsErr, err)
		}
		return errors.Join(bucketsErr, versionsErr, uploadsErr)
	})
	return all
}

// expectRefusal checks that a request has failed with a code and a message that names the cause, and has changed
// nothing.
func (o outcome) expectRefusal(t *testing.T, code, cause string) {
	t.Helper()
	isNamed := errorCode(o.body) == code && strings.Contains(strings.ToLower(o.body), strings.ToLower(cause))
	if o.status != s3err.CodeByName[code].Status || (!isNamed && o.body != "") { // a response to HEAD has no body
		t.Errorf("%s with %s: status %d, want %s: %s", o.operation, cause, o.status, code, o.body)
	}
	if o.changed {
		t.Errorf("%s with %s has changed the store", o.operation, cause)
	}
}

// Each operation is served as itself or refused, and never taken for another.
func TestModelOperations(t *testing.T) {
	for _, o := range parseModel(t) {
		got := outcomeOf(t, o.request().build)
		switch {
		case o.name == "WriteGetObjectResponse": // its path looks like a bucket or, with a virtual host, like a key
			got.expectRefusal(t, "InvalidBucketName", o.name)
			a := o.request()
			a.host = "bucket.s3.example.org"
			outcomeOf(t, a.build).expectRefusal(t, "MethodNotAllowed", "POST")
		case got.operation != o.servedName():
			t.Errorf("%s is served as %s: add it to the table of operations", o.name, got.operation)
		case o.find() == nil:
			got.expectRefusal(t, "NotImplemented", o.name)
		}
	}
}

// A write with a sub-resource that S3 adds later must not act on the object or bucket itself.
func TestModelWritesWithUnknownSubresource(t *testing.T) {
	for _, o := range parseModel(t) {
		if operation.Writes.Has(o.find()) {
			outcomeOf(t, withParam(o.request(), "invented", "").build).expectRefusal(t, "NotImplemented", "invented")
		}
	}
}

// sampleValues holds the values for the headers and parameters that would ignore an invalid one.
var sampleValues = map[string]string{
	"Range":               "bytes=1-2",
	"If-None-Match":       "*",
	"If-Modified-Since":   epoch.Format(http.TimeFormat),
	"If-Unmodified-Since": "Thu, 01 Jan 2015 00:00:00 GMT",

	"x-amz-copy-source-if-none-match":       md5Of("source"),
	"x-amz-copy-source-if-modified-since":   epoch.Format(http.TimeFormat),
	"x-amz-copy-source-if-unmodified-since": "Thu, 01 Jan 2015 00:00:00 GMT",
	"x-amz-checksum-mode":                   "ENABLED",
	"x-amz-optional-object-attributes":      "RestoreStatus",
	"fetch-owner":                           "true",
}

// effectsTestedElsewhere lists the implemented names that make no difference to a single request in a model world.
var effectsTestedElsewhere = map[string]string{
	"Content-Length":                    "package net/http consumes it",
	"x-amz-bypass-governance-retention": "no object is locked; see the lock tests in sim/world/integration",
	"id":                                "no configuration exists, so all IDs are alike; see TestBadInput",
}

// checkRule sends requests with a header or parameter, and checks that the endpoint does what its rule says.
func checkRule(t *testing.T, o *modelOperation, name string, rule *operation.Rule, with func(ask, string, string) ask) {
	t.Helper()
	if rule == nil {
		t.Errorf("%s: %s has no rule in package operation, and would be ignored", o.name, name)
		return
	}
	value := cmp.Or(sampleValues[name], "invalid")
	if rule.Handling == operation.Fixed {
		value = "invalid"
	}
	got := outcomeOf(t, with(o.request(), name, value).build)
	if o.baseline == nil {
		o.baseline = new(outcomeOf(t, o.request().build))
	}
	hasEffect := !reflect.DeepEqual(got, *o.baseline)
	switch rule.Handling {
	case operation.Rejected, operation.Fixed:
		got.expectRefusal(t, cmp.Or(rule.Code, "NotImplemented"), name)
	case operation.Ignored:
		if hasEffect || rule.Note == "" {
			t.Errorf("%s: %s is listed as ignored, but has an effect or lacks a reason", o.name, name)
		}
	case operation.Used:
		if !hasEffect && effectsTestedElsewhere[name] == "" {
			t.Errorf("%s: %s is listed as used, but has no effect: status %d %s", o.name, name, got.status,
				errorCode(got.body))
		}
	}
}

// Each header and parameter of an implemented operation has an effect, is refused, or is ignored for a reason.
func TestModelHeadersAndParams(t *testing.T) {
	testtier.SkipSlow(t)
	for _, o := range parseModel(t) {
		op := o.find()
		if op == nil {
			continue
		}
		for _, name := range o.headers {
			checkRule(t, o, name, op.HeaderRule(http.CanonicalHeaderKey(name)), withHeader)
		}
		for _, name := range o.params {
			checkRule(t, o, name, op.ParamRule(name), withParam)
		}
	}
}

// documentWith returns the XML document that consists of one path of elements.
func documentWith(path, content string) string {
	for _, name := range slices.Backward(strings.Split(path, "/")) {
		content = "<" + name + ">" + content + "</" + name + ">"
	}
	return content
}

// isReadByLenientParser reports whether DeleteObjects or CompleteMultipartUpload reads an element. Unlike the
// parsers of configurations, theirs do not report the others.
func isReadByLenientParser(path string) bool {
	if name, ok := strings.CutPrefix(path, "CompleteMultipartUpload/Part/"); ok {
		algo, err := auth.ParseAlgorithm(strings.TrimPrefix(name, "Checksum"))
		return name == "PartNumber" || name == "ETag" || (err == nil && algo != auth.NoAlgorithm)
	}
	return slices.Contains([]string{"Delete/Quiet", "Delete/Object/Key", "Delete/Object/VersionId",
		"Delete/Object/ETag"}, path)
}

// Each XML element of an implemented operation is read by its parser, or refused with a reason.
func TestModelElements(t *testing.T) {
	for _, o := range parseModel(t) {
		op := o.find()
		if op == nil || op.Fixed != nil { // a fixed setting accepts only one document
			continue
		}
		for _, path := range o.elements {
			a := o.request()
			a.body = strings.Replace(documentWith(path, ""), "<Object>", "<Object><Key>key</Key>", 1)
			got := outcomeOf(t, a.build)
			rule := slices.IndexFunc(operation.ElementRules, func(r operation.Rule) bool {
				return r.Ops.Has(op) && strings.Contains("/"+path+"/", "/"+r.Name+"/")
			})
			isUnknown := errorCode(got.body) == "MalformedXML" && strings.Contains(got.body, "<Element>")
			isLenient := op == operation.DeleteObjects || op == operation.CompleteMultipartUpload
			switch {
			case rule >= 0:
				got.expectRefusal(t, "NotImplemented", operation.ElementRules[rule].Note)
			case isUnknown || (isLenient && !isReadByLenientParser(path)):
				t.Errorf("%s: the element %s is not read, and has no rule in package operation", o.name, path)
			}
		}
	}
}

// An event hold, or any other unknown kind of lock, is refused in every form in which a header can arrive. Other
// unknown headers are accepted.
func TestUnknownLocksAreRefused(t *testing.T) {
	lock := url.Values{
		"x-amz-object-lock-mode":              {"COMPLIANCE"},
		"x-amz-object-lock-retain-until-date": {"2030-01-01T00:00:00Z"},
	}.Encode()
	for _, tt := range []struct {
		name    string
		refused bool
	}{
		{name: "x-amz-object-lock-event-hold", refused: true},
		{name: "X-AMZ-OBJECT-LOCK-EVENT-HOLD-DURATION-DAYS", refused: true},
		{name: "x-amz-object-lock-event-hold-duration-years", refused: true},
		{name: "x-amz-object-lock-invented", refused: true},
		{name: "x-amz-object-invented"},
	} {
		requests := []func(*world) *http.Request{func(w *world) *http.Request {
			return w.form(formAsk{fields: []string{"key=up/key", tt.name + "=ON"}})
		}}
		for _, a := range []ask{
			{
				method:  "PUT",
				target:  "/bucket/key?" + lock,
				body:    "new",
				headers: []string{"Content-MD5: " + checksum(auth.MD5, "new")},
			},
			{method: "PUT", target: "/bucket/key?x-amz-copy-source=bucket%2Fsource&" + lock},
			{method: "POST", target: "/bucket/key?uploads&" + lock},
		} {
			requests = append(requests, withHeader(a, tt.name, "ON").build, func(w *world) *http.Request {
				path, raw, _ := strings.Cut(withParam(a, tt.name, "ON").target, "?")
				query, _ := url.ParseQuery(raw)
				return w.request(w.presigned(a.method, path, query, a.body))
			})
		}
		for _, build := range requests {
			if got := outcomeOf(t, build); tt.refused {
				got.expectRefusal(t, "NotImplemented", tt.name)
			} else if got.status >= 300 {
				t.Errorf("%s with %s: status %d: %s", got.operation, tt.name, got.status, got.body)
			}
		}
	}
}
