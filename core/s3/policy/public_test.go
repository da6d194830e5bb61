package policy

import (
	"fmt"
	"strings"
	"testing"
)

// TestPublicNetworks checks that networks are counted together, even across statements, and that
// WithoutPublicAccess removes them.
func TestPublicNetworks(t *testing.T) {
	var all []string
	for i := range 256 {
		all = append(all, fmt.Sprintf("%d.0.0.0/8", i))
	}
	for _, tt := range []struct {
		name       string
		statements [][]string
		public     bool
	}{
		{name: "all addresses", statements: [][]string{all}, public: true},
		{name: "two statements", statements: [][]string{{"11.0.0.0/8"}, {"12.0.0.0/8"}, {"10.0.0.0/8"}}, public: true},
		{name: "IPv6", statements: [][]string{{"2001:db8::/32", "2001:db9::/32"}}, public: true},
		{name: "around a private range", statements: [][]string{{"11.0.0.0/8", "192.168.0.0/13"}}, public: true},
		{name: "one of each family", statements: [][]string{{"11.0.0.0/8", "2001:db8::/32"}}, public: false},
		{name: "overlapping", statements: [][]string{{"11.1.0.0/16", "11.2.3.4/8"}, {"11.0.0.0/8"}}, public: false},
		{
			name:       "private ranges",
			statements: [][]string{{"10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "11.0.0.0/8"}},
			public:     false,
		},
		{name: "offices", statements: [][]string{{"192.0.2.0/24", "198.51.100.7", "2001:db8::1"}}, public: false},
	} {
		var statements []string
		for _, networks := range tt.statements {
			statements = append(statements, `{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",`+
				`"Resource":"arn:aws:s3:::b/*","Condition":{"IpAddress":{"aws:SourceIp":["`+
				strings.Join(networks, `","`)+`"]}}}`)
		}
		p, err := Parse("b", `{"Statement":[`+strings.Join(statements, ",")+`]}`)
		if err != nil || p.IsPublic() != tt.public {
			t.Errorf("%s: public %v, %v", tt.name, p.IsPublic(), err)
			continue
		}
		private, err := p.WithoutPublicAccess("b")
		if err != nil || private.IsPublic() || (!tt.public && len(private.statements) != len(p.statements)) {
			t.Errorf("%s: Private returned %s, %v", tt.name, private.Document(), err)
		}
	}
}
