package minioiam

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/s3/policy"
)

// These tests pin the rules that "make clients ONLY=import-minio-access" checks against a real MinIO.

// newStatement returns a statement of MinIO with one action and one resource, and any further elements.
func newStatement(effect, action, resource string, more ...string) string {
	first := fmt.Sprintf(`"Effect":%q,"Action":["s3:%s"],"Resource":["%s%s"]`, effect, action, arnPrefix, resource)
	return "{" + strings.Join(append(more, first), ",") + "}"
}

// newRequest returns a request of the user anna for the bucket data, or for an object in it.
func newRequest(action string) *policy.Request {
	r := &policy.Request{Key: "user/anna", Action: policy.Action("s3:" + action), Bucket: "data"}
	if r.Action.IsObjectAction() {
		r.Object = "pub/a"
	}
	return r
}

// convertForUser returns the policy of the user in newExport, and the losses of their key.
func convertForUser(t *testing.T, statements string) (*policy.Policy, []Loss) {
	t.Helper()
	plan, err := Convert(newExport(t, statements), time.Time{})
	if err != nil || len(plan.Omitted) > 0 {
		t.Fatalf("%s: %+v, %v", statements, plan, err)
	}
	return policy.ParseIdentityOrDenyAll(plan.Entries[1].Policy), plan.Losses["anna"]
}

func TestActionsKeepTheirMeaning(t *testing.T) {
	allow := func(action, resource string) string { return newStatement("Allow", action, resource) }
	allowAllBut := func(action string) string { return allow("*", "*") + "," + newStatement("Deny", action, "data/*") }
	for _, c := range []struct{ statements, allowed, refused, loss string }{
		{allow("*", "data/*"), "ListBucket CreateBucket PutObjectAcl", "", "object-lock"},
		{allow("*", "data/pub/*"), "PutObject", "ListBucket PutObjectAcl", "acl"},
		{allow("*", "data"), "ListBucket", "CreateBucket GetObject", "create-bucket"},
		{allow("GetObject", "data/*"), "GetObject GetObjectVersion", "ListBucket", ""},
		{allow("ListBucket", "data"), "ListBucketVersions", "", ""},
		{allow("PutObject", "data/*"), "PutObject", "PutObjectTagging", "tags"},
		{allow("DeleteObject", "data/*"), "DeleteObjectVersion", "", ""},
		{allow("DeleteObjectVersion", "data/*"), "", "DeleteObjectVersion", ""},
		{allowAllBut("DeleteObject"), "GetObject", "DeleteObjectVersion", ""},
		{allowAllBut("DeleteObjectVersion"), "DeleteObject", "DeleteObjectVersion", ""},
		{allowAllBut("GetObjectVersion"), "PutObject", "GetObject GetObjectVersion", ""},
		{allowAllBut("ListBucketVersions"), "ListBucket", "ListBucketVersions", "version-list"},
		{allowAllBut("PutBucketPolicy"), "PutObject", "PutBucketAcl PutObjectAcl PutBucketWebsite", ""},
		{`{"Effect":"Allow","NotAction":"s3:GetObject","Resource":"*"}`, "PutObject", "GetObjectVersion", "admin"},
	} {
		p, losses := convertForUser(t, c.statements)
		for want, actions := range map[bool]string{true: c.allowed, false: c.refused} {
			for action := range strings.FieldsSeq(actions) {
				if effect, _ := p.Evaluate(newRequest(action)); (effect == policy.Allow) != want {
					t.Errorf("%s: %s is allowed: %t under %s", c.statements, action, !want, p.Document())
				}
			}
		}
		if c.loss != "" && !slices.ContainsFunc(losses, func(l Loss) bool { return l.Kind == c.loss }) {
			t.Errorf("%s: the losses are %v, want %s", c.statements, losses, c.loss)
		}
	}
}

func TestConditionsKeepTheirMeaning(t *testing.T) {
	for _, c := range []struct {
		action, condition string
		want              policy.Effect
	}{
		{"GetObject", `"StringLike":{"aws:Referer":["*"]}`, policy.Allow},
		{"GetObject", `"StringNotLike":{"aws:Referer":["*"]}`, policy.None},
		{"GetObject", `"Null":{"aws:Referer":[true]}`, policy.None},
		{"GetObject", `"StringNotEquals":{"s3:prefix":["a"]}`, policy.Allow},
		{"ListBucket", `"NumericNotEquals":{"s3:max-keys":[1]}`, policy.None},
		{"ListBucket", `"ForAllValues:StringEquals":{"s3:prefix":["a"]}`, policy.Allow},
		{"PutObject", `"StringEquals":{"s3:RequestObjectTagKeys":["color"]}`, policy.Allow},
		{"PutObject", `"ForAnyValue:StringNotEquals":{"s3:RequestObjectTagKeys":["color"]}`, policy.None},
	} {
		p, _ := convertForUser(t, newStatement("Allow", "*", "*", `"Condition":{`+c.condition+"}"))
		r := newRequest(c.action)
		r.Header = http.Header{"X-Amz-Tagging": {"color=red&size=1"}}
		if got, _ := p.Evaluate(r); got != c.want {
			t.Errorf("%s: %s has the effect %d, want %d", c.condition, c.action, got, c.want)
		}
	}
}

func TestListBucketsRevealsNoHiddenName(t *testing.T) {
	for action, want := range map[string]policy.Effect{"PutObject": policy.Deny, "ListBucket": policy.None} {
		p, _ := convertForUser(t, newStatement("Allow", action, "*"))
		if got, _ := p.Evaluate(&policy.Request{Key: "user/anna", Action: policy.ListAllMyBuckets}); got != want {
			t.Errorf("with %s, ListBuckets has the effect %d, want %d", action, got, want)
		}
	}
}

func TestBucketPolicyAppliesOnlyToAnonymousClients(t *testing.T) {
	const everyone, anna = `"Principal":{"AWS":["*"]}`, `"Principal":{"AWS":["anna"]}`
	converted, err := ConvertBucketPolicy("data", []byte(`{"Statement":[`+
		newStatement("Allow", "GetObject", "data/*", everyone)+","+
		newStatement("Deny", "*", "data/private/*", everyone)+","+
		newStatement("Allow", "GetObject", "data/*", anna)+"]}"))
	if err != nil || converted.Ignored != 1 {
		t.Fatal(converted, err)
	}
	p, version := policy.ParseOrDenyAll("data", converted.Document), newRequest("GetObjectVersion")
	version.Key = ""
	if got, _ := p.Evaluate(version); got != policy.None || len(converted.Losses) != 1 {
		t.Errorf("old versions must stay private, and be reported: %+v", converted)
	}
	for _, c := range []struct {
		key, object string
		want        policy.Effect
	}{
		{"", "a", policy.Allow},
		{"", "private/a", policy.Deny},
		{"user/anna", "private/a", policy.None},
	} {
		r := newRequest("GetObject")
		r.Key, r.Object = c.key, c.object
		if got, _ := p.Evaluate(r); got != c.want {
			t.Errorf("%+v: got %d under %s", c, got, converted.Document)
		}
	}
}

func TestBucketPolicyReportsDenyOfVersionDeletions(t *testing.T) {
	const everyone = `"Principal":{"AWS":["*"]}`
	for denied, want := range map[string]bool{"DeleteObjectVersion": true, "DeleteObject*": false} {
		converted, err := ConvertBucketPolicy("data", []byte(`{"Statement":[`+
			newStatement("Allow", "*", "data/*", everyone)+","+
			newStatement("Deny", denied, "data/*", everyone)+"]}"))
		if err != nil {
			t.Fatal(err)
		}
		got := slices.ContainsFunc(converted.Losses, func(l Loss) bool { return l.Kind == "public-versions" })
		if got != want {
			t.Errorf("Deny of %s: reported = %t, want %t", denied, got, want)
		}
	}
}
