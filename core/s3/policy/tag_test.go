package policy

import (
	"net/http"
	"strings"
	"testing"

	"granary/core/s3/tagging"
)

// TestTagConditions tests conditions on existing object tags and on request tags. The object's tags are read
// only if an otherwise matching statement refers to them.
func TestTagConditions(t *testing.T) {
	for _, tt := range []struct {
		condition, existing, sent string
		want, reads               bool
	}{
		{
			condition: `"StringEquals":{"s3:ExistingObjectTag/Public":"yes"}`,
			existing:  "Public=yes&a=b",
			want:      true,
			reads:     true,
		},
		{
			condition: `"StringEquals":{"s3:existingobjecttag/Public":"yes"}`,
			existing:  "Public=no",
			want:      false,
			reads:     true,
		},
		{
			condition: `"StringEquals":{"s3:ExistingObjectTag/public":"yes"}`,
			existing:  "Public=yes",
			want:      false,
			reads:     true,
		},
		{condition: `"StringNotEquals":{"s3:ExistingObjectTag/a":"b"}`, want: true, reads: true},
		{condition: `"StringEquals":{"s3:RequestObjectTag/a":["b","c"]}`, sent: "d=&a=c", want: true},
		{condition: `"StringEquals":{"s3:RequestObjectTag/a":["b","c"]}`, existing: "a=c", want: false},
		{condition: `"Null":{"s3:RequestObjectTag/a":true}`, existing: "a=c", want: true},
		{condition: `"ForAllValues:StringLike":{"s3:RequestObjectTagKeys":["a*","b"]}`, sent: "ab=&b=", want: true},
		{condition: `"ForAllValues:StringLike":{"s3:RequestObjectTagKeys":["a*","b"]}`, sent: "ab=&c=", want: false},
		{condition: `"ForAllValues:StringLike":{"s3:RequestObjectTagKeys":"a"}`, want: true},
		{condition: `"ForAnyValue:StringEquals":{"s3:RequestObjectTagKeys":"a"}`, sent: "c=&a=", want: true},
		{condition: `"ForAnyValue:StringEquals":{"s3:RequestObjectTagKeys":"a"}`, want: false},
		{condition: `"ForAnyValue:StringEqualsIfExists":{"s3:RequestObjectTagKeys":"a"}`, want: true},
		{condition: `"ForAnyValue:StringEqualsIfExists":{"s3:RequestObjectTagKeys":"a"}`, sent: "b=", want: false},
		{condition: `"Null":{"s3:RequestObjectTagKeys":true}`, sent: "a=", want: false},
		{condition: `"Null":{"s3:RequestObjectTagKeys":true}`, want: true},
		{
			condition: `"StringEquals":{"s3:RequestObjectTag/a":"b"}`,
			sent:      "c= a=b",
			want:      true, // the header comes twice
		},
	} {
		p, err := Parse("b", with(`"Action":"s3:GetObject","Condition":{`+tt.condition+`}`))
		if err != nil {
			t.Errorf("%s: %v", tt.condition, err)
			continue
		}
		reads := false
		r := Request{
			Bucket: "b",
			Object: "a",
			Action: "s3:GetObject",
			Header: http.Header{},
			Tags: func() tagging.Set {
				reads = true
				set, _ := tagging.Parse(tt.existing)
				return set
			},
		}
		if tt.sent != "" {
			r.Header["X-Amz-Tagging"] = strings.Fields(tt.sent)
		}
		if effect, _ := p.Evaluate(&r); (effect == Allow) != tt.want || reads != tt.reads {
			t.Errorf("%s of %q, sent %q: effect %d, read %v", tt.condition, tt.existing, tt.sent, effect, reads)
		}
		r.Action, reads = "s3:PutObject", false
		if effect, _ := p.Evaluate(&r); effect != None || reads {
			t.Errorf("%s: effect %d on another action, read %v", tt.condition, effect, reads)
		}
	}
}
