package policy

import (
	"errors"
	"slices"
	"testing"
)

// catalogPolicy has the shape of the session policies of Iceberg catalogs.
const catalogPolicy = `{"Version":"2012-10-17","Statement":[
	{"Effect":"Allow","Action":["s3:GetObject","s3:PutObject"],"Resource":"arn:aws:s3:::b/t${*}${$}/*"},
	{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::b/home/${aws:username}/*"},
	{"Effect":"Allow","Action":"s3:ListAllMyBuckets","Resource":"*"},
	{"Effect":"Allow","Action":"kms:Decrypt","Resource":"*","Condition":{"StringLike":{"kms:ViaService":"s3.*"}}},
	{"Effect":"Allow","Action":["admin:*"]}]}`

func TestIdentityPolicy(t *testing.T) {
	p, err := ParseIdentity(catalogPolicy)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		r    Request
		want Effect
	}{
		{Request{Key: "role/ci", Action: "s3:PutObject", Bucket: "b", Object: "t*$/a"}, Allow},
		{Request{Key: "role/ci", Action: "s3:PutObject", Bucket: "b", Object: "tx$/a"}, None},
		{Request{Key: "user/anna", Action: "s3:GetObject", Bucket: "b", Object: "home/anna/a"}, Allow},
		{Request{Key: "role/anna", Action: "s3:GetObject", Bucket: "b", Object: "home/anna/a"}, None},
		{Request{Key: "a*", Action: "s3:GetObject", Bucket: "b", Object: "home/anna/a"}, None},
		{Request{Key: "role/ci", Action: ListAllMyBuckets}, Allow},
		{Request{Key: "role/ci", Action: K2VRead, Bucket: "b"}, None},
	} {
		if got, _ := p.Evaluate(&c.r); got != c.want {
			t.Errorf("%s %s %s: got %v, want %v", c.r.Key, c.r.Action, c.r.Object, got, c.want)
		}
	}
	if got, _ := p.Folders(&Request{Key: "user/anna", Bucket: "b"}); !slices.Equal(got,
		[]string{"t*$/", "home/anna/"}) {
		t.Errorf("folders: %q", got)
	}
	for _, statement := range []string{`"Principal":"*","Action":"*","Resource":"*"`, `"Action":"s3:GetObject"`,
		`"Action":"s3:GetObjet","Resource":"*"`, `"Action":"*","Resource":"b/*"`, `"NotAction":"kms:*"`} {
		if _, err := ParseIdentity(`{"Statement":{"Effect":"Deny",` + statement + `}}`); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", statement, err)
		}
	}
}

// A policy may name what granary lacks, unless its author would then rely on a restriction that is not enforced.
func TestOnlyEnforcedRestrictionsAreAccepted(t *testing.T) {
	for _, c := range []struct {
		action, resource             string
		allow, deny, allowEveryOther bool
	}{
		{"s3:Describe*", "*", true, true, true},
		{"s3:ListenBucketNotification", "*", true, true, true},
		{"s3:GetAccessPoint", "arn:aws:s3:us-east-1:1:accesspoint/*", true, true, false},
		{"kms:Decrypt", "*", true, true, true},
		{"sts:GetSessionToken", "*", true, true, true},
		{"sts:AssumeRole", "arn:aws:iam::1:role/*", true, true, true},
		{"s3:HeadBucket", "*", true, false, false},
		{"s3:DeleteBucketCors", "*", true, false, false},
		{"sts:GetCallerIdentity", "*", true, false, false},
		{"s3:GetObjet", "*", false, false, false},
		{"s4:GetObject", "*", true, false, false},
		{"sts:AsumeRole", "*", true, false, false},
		{"sts:AssumeRole", "arn:aws:s3:::*", true, false, true},
		{"k2v:Write", "arn:aws:s3:::b/*", true, false, true},
		{"s3:GetObject", "arn:aws:s3:::b", true, false, true},
		{"s3:GetObject", "arn:aws:S3:::b/*", true, false, true},
		{"s3:*", "arn:aws:s3:::b", true, true, true},
	} {
		for form, want := range map[string]bool{`"Allow","Action"`: c.allow, `"Deny","Action"`: c.deny,
			`"Allow","NotAction"`: c.allowEveryOther} {
			document := `{"Statement":{"Effect":` + form + `:"` + c.action + `","Resource":"` + c.resource + `"}}`
			if _, err := ParseIdentity(document); (err == nil) != want {
				t.Errorf("%s: %v", document, err)
			}
		}
	}

	p, err := Parse("b", with(`"Action":["s3:HeadBucket","s3:ListenBucketNotification"]`))
	if effect, _ := p.Evaluate(&Request{Action: "s3:ListBucket", Bucket: "b"}); err != nil || effect != None {
		t.Errorf("a bucket policy with actions of MinIO: effect %v, %v", effect, err)
	}
}

// A statement with NotResource names a bucket only if it allows something in that bucket.
func TestNotResourceHidesExcludedBuckets(t *testing.T) {
	for _, c := range []struct {
		action, excluded string
		named            bool
	}{
		{"s3:*", `"arn:aws:s3:::secret","arn:aws:s3:::secret/*"`, false},
		{"*", `"arn:aws:s3:::sec*"`, false},
		{"s3:ListBucket", `"arn:aws:s3:::secret"`, false},
		{"k2v:Read", `"arn:aws:s3:::secret"`, false},
		{"s3:GetObject", `"arn:aws:s3:::secret/*"`, false},
		{"s3:GetObject", `"arn:aws:s3:::secret/a/*","arn:aws:s3:::secret/"`, true},
		{"s3:*", `"arn:aws:s3:::secret"`, true},
		{"s3:*", `"arn:aws:s3:::secret/*"`, true},
		{"s3:*", `"arn:aws:s3:::other*"`, true},
	} {
		p, err := ParseIdentity(`{"Statement":{"Effect":"Allow","Action":"` + c.action + `","NotResource":[` +
			c.excluded + `]}}`)
		if err != nil {
			t.Fatal(err)
		}
		if _, named := p.Folders(&Request{Key: "user/anna", Bucket: "secret"}); named != c.named {
			t.Errorf("%s except on %s: named is %v", c.action, c.excluded, named)
		}
	}
}
