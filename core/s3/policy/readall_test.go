package policy

import "testing"

// Any Deny statement that could hide an object from the caller counts, and others do not.
func TestMayDenyReads(t *testing.T) {
	const deny, all = `"Effect":"Deny","Principal":"*",`, `"Resource":["arn:aws:s3:::b","arn:aws:s3:::b/*"]`
	for statement, want := range map[string]bool{
		`"Effect":"Allow","Principal":"*","Action":"s3:GetObject",` + all:                              false,
		`"Effect":"Deny","Principal":{"AWS":"GKother"},"Action":"s3:*",` + all:                         false,
		`"Effect":"Deny","NotPrincipal":{"AWS":"GKother"},"Action":"s3:*",` + all:                      true,
		deny + `"Action":"s3:DeleteObject",` + all:                                                     false,
		deny + `"NotAction":"s3:PutObject",` + all:                                                     true,
		deny + `"Action":"s3:GetObject","Resource":"arn:aws:s3:::b/secret/*"`:                          true,
		deny + `"Action":"s3:GetObjectVersion",` + all:                                                 true,
		deny + `"Action":"s3:List*",` + all:                                                            true,
		deny + `"Action":"s3:*","Condition":{"Bool":{"aws:SecureTransport":"false"}},` + all:           false,
		deny + `"Action":"s3:*","Condition":{"NotIpAddress":{"aws:SourceIp":"10.0.0.0/8"}},` + all:     true,
		deny + `"Action":"s3:Get*","Condition":{"StringEquals":{"s3:ExistingObjectTag/a":"b"}},` + all: true,
	} {
		p, err := Parse("b", `{"Version":"2012-10-17","Statement":[{`+statement+`}]}`)
		if err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
		if got := p.MayDenyReads(&Request{Key: "GKcaller", TLS: true}); got != want {
			t.Errorf("%s: %v, want %v", statement, got, want)
		}
	}
	if !ParseOrDenyAll("b", "{").MayDenyReads(&Request{Key: "GKcaller"}) {
		t.Error("a policy that cannot be parsed denies nothing")
	}
}
