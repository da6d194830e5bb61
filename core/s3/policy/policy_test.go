package policy

import (
	"errors"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// requests are what the policies below are asked about, by names that say what they are.
var requests = map[string]Request{
	"stranger gets a":     {Action: "s3:GetObject", Object: "a", Param: params("prefix", "web/")},
	"stranger gets web/a": {Action: "s3:GetObject", Object: "web/a"},
	"stranger lists":      {Action: "s3:ListBucket", Param: params("prefix", "")},
	"stranger lists web/": {Action: "s3:ListBucket", Param: params("prefix", "web/", "max-keys", "10")},
	"stranger puts a":     {Action: "s3:PutObject", Object: "a"},
	"GK1 gets a":          {Key: "GK1", Action: "s3:GetObject", Object: "a"},
	"GK1 gets home/GK1/a": {Key: "GK1", Action: "s3:GetObject", Object: "home/GK1/a"},
	"GK1 puts home/GK1/a": {Key: "GK1", Action: "s3:PutObject", Object: "home/GK1/a"},
	"GK1 lists home/GK1/": {Key: "GK1", Action: "s3:ListBucket", Param: params("prefix", "home/GK1/")},
	"GK1 lists":           {Key: "GK1", Action: "s3:ListBucket"},
	"GK2 gets home/GK1/a": {Key: "GK2", Action: "s3:GetObject", Object: "home/GK1/a"},
	"GK2 deletes a":       {Key: "GK2", Action: "s3:DeleteObject", Object: "a"},
	"GK2 deletes bucket":  {Key: "GK2", Action: "s3:DeleteBucket"},
	"GK2 gets a at home": {
		Key:    "GK2",
		Action: "s3:GetObject",
		Object: "a",
		Peer:   netip.MustParseAddr("192.0.2.7"),
	},
	"GK2 gets a by TLS": {Key: "GK2", Action: "s3:GetObject", Object: "a", TLS: true},
	"GK2 gets a from page": {
		Key:    "GK2",
		Action: "s3:GetObject",
		Object: "a",
		Header: http.Header{"Referer": {"https://shop.example/x"}},
	},
	"GK2 copies b/c d to a": {
		Key:    "GK2",
		Action: "s3:PutObject",
		Object: "a",
		Header: http.Header{"X-Amz-Copy-Source": {"/b/%63+d?versionId=null"}},
	},
	"GK2 gets a in 2027": {
		Key:    "GK2",
		Action: "s3:GetObject",
		Object: "a",
		Time: time.Date(2027, 1, 1, 0,
			0, 0, 0, time.UTC),
	},
}

func params(list ...string) func(string) (string, bool) {
	return func(name string) (string, bool) {
		for i := 0; i < len(list); i += 2 {
			if list[i] == name {
				return list[i+1], true
			}
		}
		return "", false
	}
}

// with makes a policy of a statement that lacks what every statement has.
func with(elements string) string {
	for name, value := range map[string]string{
		"Effect":    `"Allow"`,
		"Principal": `"*"`,
		"Action":    `"s3:*"`,
		"Resource":  `["arn:aws:s3:::b","arn:aws:s3:::b/*"]`,
	} {
		if !strings.Contains(elements, name+`":`) {
			elements += `,"` + name + `":` + value
		}
	}
	return `{"Version":"2012-10-17","Statement":[{` + strings.TrimPrefix(elements, ",") + `}]}`
}

// TestEvaluate lists the requests that each policy allows and, written as -NAME, denies. All other requests
// must have the effect None.
func TestEvaluate(t *testing.T) {
	all := make([]string, 0, len(requests))
	for name := range requests {
		all = append(all, name)
	}
	tests := []struct {
		name, policy string
		want         []string
	}{
		{name: "everything to everybody", policy: with(``), want: all},
		{
			name:   "public objects",
			policy: with(`"Action":"s3:GetObject","Resource":"arn:aws:s3:::b/web/*"`),
			want:   []string{"stranger gets web/a"},
		},
		{
			name:   "everybody as tools write it",
			policy: with(`"Principal":{"AWS":"*"},"Action":["s3:getobject"],"Resource":"arn:aws:s3:::b/web/?"`),
			want:   []string{"stranger gets web/a"},
		},
		{
			name:   "one key",
			policy: with(`"Principal":{"AWS":["GK1"]},"Action":["s3:PutObject","s3:Get*"]`),
			want:   []string{"GK1 gets a", "GK1 gets home/GK1/a", "GK1 puts home/GK1/a"},
		},
		{
			name:   "a user of that name",
			policy: with(`"Principal":{"AWS":"arn:aws:iam::123456789012:user/GK1"},"Action":"s3:PutObject"`),
			want:   []string{"GK1 puts home/GK1/a"},
		},
		{
			name: "a listing of one folder",
			policy: with(`"Principal":{"AWS":"GK1"},"Action":"s3:ListBucket",` +
				`"Condition":{"StringLike":{"s3:prefix":["home/GK1/*"]}}`),
			want: []string{"GK1 lists home/GK1/"},
		},
		{
			name:   "a prefix is that of a listing, not what another request brings",
			policy: with(`"Condition":{"StringLike":{"s3:prefix":"web/*"}}`),
			want:   []string{"stranger lists web/"},
		},
		{
			name:   "a listing without a prefix does not have the empty one",
			policy: with(`"Action":"s3:ListBucket","Condition":{"StringEquals":{"s3:prefix":["","x"]}}`),
			want:   []string{"stranger lists"},
		},
		{
			name:   "conditions that negate hold for what is not there",
			policy: with(`"Action":"s3:ListBucket","Condition":{"StringNotEquals":{"s3:prefix":["","web/"]}}`),
			want:   []string{"GK1 lists", "GK1 lists home/GK1/"},
		},
		{
			name:   "IfExists holds for what is not there",
			policy: with(`"Action":"s3:ListBucket","Condition":{"StringEqualsIfExists":{"s3:prefix":""}}`),
			want:   []string{"stranger lists", "GK1 lists"},
		},
		{
			name:   "Null",
			policy: with(`"Action":"s3:ListBucket","Condition":{"Null":{"s3:prefix":true}}`),
			want:   []string{"GK1 lists"},
		},
		{
			name:   "not Null",
			policy: with(`"Condition":{"Null":{"s3:max-keys":"false"}},"Action":"s3:ListBucket"`),
			want:   []string{"stranger lists web/"},
		},
		{
			name:   "numbers",
			policy: with(`"Condition":{"NumericLessThanEquals":{"s3:max-keys":10}},"Action":"s3:ListBucket"`),
			want:   []string{"stranger lists web/"},
		},
		{
			name:   "smaller numbers",
			policy: with(`"Condition":{"NumericLessThan":{"s3:max-keys":10}},"Action":"s3:ListBucket"`),
			want:   nil,
		},
		{
			name:   "addresses",
			policy: with(`"Condition":{"IpAddress":{"aws:SourceIp":["198.51.100.1","192.0.2.0/24"]}}`),
			want:   []string{"GK2 gets a at home"},
		},
		{
			name: "all keys of a condition",
			policy: with(`"Condition":{"IpAddress":{"aws:SourceIp":"192.0.2.0/24"},` +
				`"Bool":{"aws:SecureTransport":"true"}}`),
			want: nil,
		},
		{
			name:   "TLS",
			policy: with(`"Condition":{"Bool":{"aws:SecureTransport":true}}`),
			want:   []string{"GK2 gets a by TLS"},
		},
		{
			name:   "pages",
			policy: with(`"Condition":{"StringLike":{"aws:referer":"https://shop.example/*"}}`),
			want:   []string{"GK2 gets a from page"},
		},
		{
			name:   "the source of a copy",
			policy: with(`"Condition":{"StringEquals":{"s3:x-amz-copy-source":"b/c d"}},"Effect":"Deny"`),
			want:   []string{"-GK2 copies b/c d to a"},
		},
		{
			name:   "dates",
			policy: with(`"Condition":{"DateGreaterThan":{"aws:CurrentTime":"2026-12-31T23:59:59Z"}}`),
			want:   []string{"GK2 gets a in 2027"},
		},
		{
			name:   "all but an action",
			policy: with(`"NotAction":["s3:Get*","s3:List*","s3:PutObject"]`),
			want:   []string{"GK2 deletes a", "GK2 deletes bucket"},
		},
		{
			name:   "all but a folder",
			policy: with(`"NotResource":"arn:aws:s3:::b/home/*","Principal":{"AWS":"GK1"},"Action":"s3:GetObject"`),
			want:   []string{"GK1 gets a"},
		},
		{
			name:   "denied to all but one",
			policy: with(`"Effect":"Deny","NotPrincipal":{"AWS":"GK2"},"Action":"s3:GetObject"`),
			want:   []string{"-stranger gets a", "-stranger gets web/a", "-GK1 gets a", "-GK1 gets home/GK1/a"},
		},
		{
			name: "what denies wins, before and behind",
			policy: `{"Statement":[
			{"Effect":"Deny","Principal":{"AWS":"GK1"},"Action":"s3:*","Resource":"arn:aws:s3:::b/a"},
			{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::*"},
			{"Effect":"Deny","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::b/home/*"}]}`,
			want: []string{"stranger gets a", "stranger gets web/a", "-GK1 gets a", "-GK1 gets home/GK1/a",
				"-GK1 puts home/GK1/a", "-GK2 gets home/GK1/a", "GK2 gets a at home", "GK2 gets a by TLS",
				"GK2 gets a from page", "GK2 gets a in 2027"},
		},
	}
	for _, tt := range tests {
		p, err := Parse("b", tt.policy)
		if err != nil {
			t.Errorf("%s: %v", tt.name, err)
			continue
		}
		want := map[string]Effect{}
		for _, name := range tt.want {
			if rest, deny := strings.CutPrefix(name, "-"); deny {
				want[rest] = Deny
			} else {
				want[name] = Allow
			}
		}
		for name, r := range requests {
			r.Bucket = "b"
			if got, by := p.Evaluate(&r); got != want[name] {
				t.Errorf("%s: %s: effect %d by %q, want %d", tt.name, name, got, by, want[name])
			}
		}
	}
}

// TestParseRejectsUnsupportedElements checks that the error for an unsupported element names that element.
func TestParseRejectsUnsupportedElements(t *testing.T) {
	tests := []struct{ policy, fault string }{
		{policy: `{`, fault: "not JSON: unexpected end of JSON input"},
		{policy: `[]`, fault: "not a JSON object"},
		{policy: with(``) + `x`, fault: "unexpected data after the document"},
		{policy: `{"Statement":[]}`, fault: "there is no Statement"},
		{policy: `{"Version":"2026-01-01"}`, fault: `Version "2026-01-01": want 2012-10-17`},
		{policy: `{"statement":{}}`, fault: `the element "statement" is not known`},
		{policy: with(`"Effect":"Allow","Effect":"Deny"`), fault: `"Effect" is there twice`},
		{
			policy: `{"Statement":{"Effect":"Allow"}}`,
			fault:  "there is no Principal; statement 1: there is no Action; statement 1: there is no Resource",
		},
		{policy: with(`"Effect":"allow"`), fault: "Effect: want Allow or Deny"},
		{policy: with(`"Action":"s3:GetObjects"`), fault: `Action: "s3:GetObjects" is no action`},
		{policy: with(`"Action":"ec2:*"`), fault: `Action: "ec2:*" is no action`},
		{policy: with(`"Action":"s3:CreateBucket"`), fault: `no action of S3 on a bucket or an object`},
		{policy: with(`"Action":[]`), fault: "Action: the list is empty"},
		{policy: with(`"Action":"s3:GetObject","NotAction":"s3:PutObject"`), fault: "there are Action and NotAction"},
		{
			policy: with(`"Action":"s3:ListBucket","Resource":"arn:aws:s3:::b/*"`),
			fault:  "the Action s3:ListBucket applies to the bucket, which no Resource covers: add arn:aws:s3:::b",
		},
		{
			policy: with(`"Action":["s3:GetObject"],"Resource":"arn:aws:s3:::b"`),
			fault:  "the Action s3:GetObject applies to objects, which no Resource covers: add arn:aws:s3:::b/*",
		},
		{
			policy: with(`"Resource":"arn:aws:s3:::other/*"`),
			fault:  `"arn:aws:s3:::other/*" is not in this bucket: want arn:aws:s3:::b, or arn:aws:s3:::b/*`,
		},
		{policy: with(`"Resource":"arn:aws:s3:::b/${aws:PrincipalTag/team}/*"`), fault: "the only supported variables"},
		{
			policy: with(`"Principal":{"Service":"cloudfront.amazonaws.com"}`),
			fault:  `Principal: "Service" is not supported`,
		},
		{policy: with(`"Principal":{"AWS":"arn:aws:iam::123456789012:root"}`), fault: "is not an access key"},
		{policy: with(`"Principal":{"AWS":"GK*"}`), fault: `"GK*" is not an access key`},
		{policy: with(`"Principal":"GK1"`), fault: `Principal: want "*", or {"AWS": [...]}`},
		{
			policy: with(`"NotPrincipal":{"AWS":"GK1"},"Effect":"Allow"`),
			fault:  "NotPrincipal is allowed only with Deny",
		},
		{
			policy: with(`"Condition":{"StringMatches":{"aws:Referer":"x"}}`),
			fault:  `the operator "StringMatches" is not known`,
		},
		{
			policy: with(`"Condition":{"ForAnyValue:StringEquals":{"aws:Referer":"x"}}`),
			fault:  "not allowed for other keys",
		},
		{
			policy: with(`"Condition":{"StringEquals":{"s3:RequestObjectTagKeys":"x"}}`),
			fault:  "is required for multivalued keys",
		},
		{policy: with(`"Condition":{"StringEquals":{"s3:ExistingObjectTag/":"x"}}`), fault: "is not supported"},
		{
			policy: with(`"Condition":{"StringEquals":{"aws:PrincipalOrgID":"x"}}`),
			fault:  `the key "aws:PrincipalOrgID" is not supported`,
		},
		{
			policy: with(`"Condition":{"StringEquals":{"aws:SourceIp":"192.0.2.1"}}`),
			fault:  "StringEquals cannot be applied to an address",
		},
		{
			policy: with(`"Condition":{"IpAddress":{"aws:SourceIp":"192.0.2.1/40"}}`),
			fault:  "want an address or a network",
		},
		{
			policy: with(`"Condition":{"NotIpAddress":{"aws:SourceIp":"::ffff:192.0.2.0/120"}}`),
			fault:  "want an address or a network",
		},
		{
			policy: with(`"Condition":{"NumericEquals":{"s3:max-keys":"ten"}},"Action":"s3:ListBucket"`),
			fault:  "want a number",
		},
		{policy: with(`"Condition":{"Bool":{"aws:SecureTransport":"yes"}}`), fault: "want true or false"},
		{policy: with(`"Condition":{"DateLessThan":{"aws:CurrentTime":"soon"}}`), fault: "want a time such as"},
		{
			policy: with(`"Condition":{"StringLike":{"aws:Referer":{}}}`),
			fault:  "want a string, a number, true or false",
		},
		{policy: with(`"Condition":{"Null":{"aws:Referer":["true","false"]}}`), fault: "2 values"},
		{
			policy: with(`"Condition":{"StringEquals":{"s3:prefix":"x"}},"Action":["s3:ListBucket","s3:GetObject"]`),
			fault:  "Condition s3:prefix: applies only to listings: move s3:getobject to a separate statement",
		},
		{policy: with(`"Sid":"` + strings.Repeat("x", BucketSizeMax) + `"`), fault: "at most 163840"},
		{policy: strings.Repeat(`{"Statement":`, 20), fault: "too deep"},
	}
	for _, tt := range tests {
		if _, err := Parse("b", tt.policy); !errors.Is(err, ErrMalformed) || !strings.Contains(err.Error(), tt.fault) {
			t.Errorf("%.200s: %v, want %s", tt.policy, err, tt.fault)
		}
	}
}

// TestPublic checks that a policy is public if it allows any action to anonymous clients from any network.
func TestPublic(t *testing.T) {
	tests := []struct {
		policy string
		public bool
	}{
		{policy: with(``), public: true},
		{policy: with(`"Effect":"Deny"`), public: false},
		{policy: with(`"Principal":{"AWS":"GK1"}`), public: false},
		{policy: with(`"Principal":{"AWS":["GK1","*"]}`), public: true},
		{policy: with(`"Condition":{"StringLike":{"aws:Referer":"https://shop.example/*"}}`), public: true},
		{policy: with(`"Condition":{"IpAddress":{"aws:SourceIp":"10.0.0.0/8"}}`), public: false},
		{policy: with(`"Condition":{"IpAddress":{"aws:SourceIp":["10.0.0.0/8","0.0.0.0/1"]}}`), public: true},
		{policy: with(`"Condition":{"IpAddress":{"aws:SourceIp":"2001:db8::/31"}}`), public: true},
		{policy: with(`"Condition":{"NotIpAddress":{"aws:SourceIp":"10.0.0.0/8"}}`), public: true},
	}
	for _, tt := range tests {
		p, err := Parse("b", tt.policy)
		if err != nil || p.IsPublic() != tt.public {
			t.Errorf("%s: %v, %v", tt.policy, p.IsPublic(), err)
		}
	}
}

// TestCostlyPatterns checks that a request is denied if matching its patterns takes too many steps.
func TestCostlyPatterns(t *testing.T) {
	p := ParseOrDenyAll("b", with(`"Condition":{"StringNotLike":{"aws:UserAgent":"*`+strings.Repeat("a", 999)+`b*"}}`))
	for length, want := range map[int]Effect{1500: Allow, 3000: Deny} {
		r := Request{
			Key:    "GK1",
			Action: "s3:GetObject",
			Bucket: "b",
			Object: "a",
			Header: map[string][]string{"User-Agent": {strings.Repeat("a", length)}},
		}
		if got, by := p.Evaluate(&r); got != want || r.matcher.steps > stepsMax+1000 {
			t.Errorf("%d bytes: effect %d by %s, after %d steps", length, got, by, r.matcher.steps)
		}
	}
}

func TestUnparsablePolicyDeniesAll(t *testing.T) {
	document := with(`"Condition":{"StringEquals":{"s3:new":"x"}}`)
	p := ParseOrDenyAll("b", document)
	if got, _ := p.Evaluate(&Request{
		Key:    "GK1",
		Action: "s3:GetObject",
		Bucket: "b",
		Object: "a",
	}); got != Deny {
		t.Errorf("effect %d", got)
	}
	if p.Document() != document || p.IsPublic() {
		t.Errorf("%q, public %v", p.Document(), p.IsPublic())
	}
	if p := ParseOrDenyAll("b", ""); p != nil || p.Document() != "" || p.IsPublic() || p.AccessKeys() != nil ||
		p.NamesAccessKey("GK1") {
		t.Errorf("no policy: %+v", p)
	}
}
