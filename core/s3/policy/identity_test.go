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
		{r: Request{Key: "role/ci", Action: "s3:PutObject", Bucket: "b", Object: "t*$/a"}, want: Allow},
		{r: Request{Key: "role/ci", Action: "s3:PutObject", Bucket: "b", Object: "tx$/a"}, want: None},
		{r: Request{Key: "user/anna", Action: "s3:GetObject", Bucket: "b", Object: "home/anna/a"}, want: Allow},
		{r: Request{Key: "role/anna", Action: "s3:GetObject", Bucket: "b", Object: "home/anna/a"}, want: None},
		{r: Request{Key: "a*", Action: "s3:GetObject", Bucket: "b", Object: "home/anna/a"}, want: None},
		{r: Request{Key: "role/ci", Action: ListAllMyBuckets}, want: Allow},
		{r: Request{Key: "role/ci", Action: K2VRead, Bucket: "b"}, want: None},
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
		{action: "s3:Describe*", resource: "*", allow: true, deny: true, allowEveryOther: true},
		{action: "s3:ListenBucketNotification", resource: "*", allow: true, deny: true, allowEveryOther: true},
		{action: "s3:GetAccessPoint", resource: "arn:aws:s3:us-east-1:1:accesspoint/*", allow: true, deny: true},
		{action: "kms:Decrypt", resource: "*", allow: true, deny: true, allowEveryOther: true},
		{action: "sts:GetSessionToken", resource: "*", allow: true, deny: true, allowEveryOther: true},
		{action: "sts:AssumeRole", resource: "arn:aws:iam::1:role/*", allow: true, deny: true, allowEveryOther: true},
		{action: "s3:HeadBucket", resource: "*", allow: true},
		{action: "s3:DeleteBucketCors", resource: "*", allow: true},
		{action: "sts:GetCallerIdentity", resource: "*", allow: true},
		{action: "s3:GetObjet", resource: "*"},
		{action: "s4:GetObject", resource: "*", allow: true},
		{action: "sts:AsumeRole", resource: "*", allow: true},
		{action: "sts:AssumeRole", resource: "arn:aws:s3:::*", allow: true, allowEveryOther: true},
		{action: "k2v:Write", resource: "arn:aws:s3:::b/*", allow: true, allowEveryOther: true},
		{action: "s3:GetObject", resource: "arn:aws:s3:::b", allow: true, allowEveryOther: true},
		{action: "s3:GetObject", resource: "arn:aws:S3:::b/*", allow: true, allowEveryOther: true},
		{action: "s3:*", resource: "arn:aws:s3:::b", allow: true, deny: true, allowEveryOther: true},
	} {
		for form, want := range map[string]bool{
			`"Allow","Action"`:    c.allow,
			`"Deny","Action"`:     c.deny,
			`"Allow","NotAction"`: c.allowEveryOther,
		} {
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
		{action: "s3:*", excluded: `"arn:aws:s3:::secret","arn:aws:s3:::secret/*"`, named: false},
		{action: "*", excluded: `"arn:aws:s3:::sec*"`, named: false},
		{action: "s3:ListBucket", excluded: `"arn:aws:s3:::secret"`, named: false},
		{action: "k2v:Read", excluded: `"arn:aws:s3:::secret"`, named: false},
		{action: "s3:GetObject", excluded: `"arn:aws:s3:::secret/*"`, named: false},
		{action: "s3:GetObject", excluded: `"arn:aws:s3:::secret/a/*","arn:aws:s3:::secret/"`, named: true},
		{action: "s3:*", excluded: `"arn:aws:s3:::secret"`, named: true},
		{action: "s3:*", excluded: `"arn:aws:s3:::secret/*"`, named: true},
		{action: "s3:*", excluded: `"arn:aws:s3:::other*"`, named: true},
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
