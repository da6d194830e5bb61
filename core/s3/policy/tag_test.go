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
		{`"StringEquals":{"s3:ExistingObjectTag/Public":"yes"}`, "Public=yes&a=b", "", true, true},
		{`"StringEquals":{"s3:existingobjecttag/Public":"yes"}`, "Public=no", "", false, true},
		{`"StringEquals":{"s3:ExistingObjectTag/public":"yes"}`, "Public=yes", "", false, true},
		{`"StringNotEquals":{"s3:ExistingObjectTag/a":"b"}`, "", "", true, true},
		{`"StringEquals":{"s3:RequestObjectTag/a":["b","c"]}`, "", "d=&a=c", true, false},
		{`"StringEquals":{"s3:RequestObjectTag/a":["b","c"]}`, "a=c", "", false, false},
		{`"Null":{"s3:RequestObjectTag/a":true}`, "a=c", "", true, false},
		{`"ForAllValues:StringLike":{"s3:RequestObjectTagKeys":["a*","b"]}`, "", "ab=&b=", true, false},
		{`"ForAllValues:StringLike":{"s3:RequestObjectTagKeys":["a*","b"]}`, "", "ab=&c=", false, false},
		{`"ForAllValues:StringLike":{"s3:RequestObjectTagKeys":"a"}`, "", "", true, false},
		{`"ForAnyValue:StringEquals":{"s3:RequestObjectTagKeys":"a"}`, "", "c=&a=", true, false},
		{`"ForAnyValue:StringEquals":{"s3:RequestObjectTagKeys":"a"}`, "", "", false, false},
		{`"ForAnyValue:StringEqualsIfExists":{"s3:RequestObjectTagKeys":"a"}`, "", "", true, false},
		{`"ForAnyValue:StringEqualsIfExists":{"s3:RequestObjectTagKeys":"a"}`, "", "b=", false, false},
		{`"Null":{"s3:RequestObjectTagKeys":true}`, "", "a=", false, false},
		{`"Null":{"s3:RequestObjectTagKeys":true}`, "", "", true, false},
		{`"StringEquals":{"s3:RequestObjectTag/a":"b"}`, "", "c= a=b", true, false}, // the header comes twice
	} {
		p, err := Parse("b", with(`"Action":"s3:GetObject","Condition":{`+tt.condition+`}`))
		if err != nil {
			t.Errorf("%s: %v", tt.condition, err)
			continue
		}
		reads := false
		r := Request{Bucket: "b", Object: "a", Action: "s3:GetObject", Header: http.Header{},
			Tags: func() tagging.Set {
				reads = true
				set, _ := tagging.Parse(tt.existing)
				return set
			}}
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
