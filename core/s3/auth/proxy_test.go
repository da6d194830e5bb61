package auth

import (
	"strings"
	"testing"
)

func TestExplainMismatch(t *testing.T) {
	for _, c := range []struct{ host, header, signed, want string }{
		{host: "s3.example", want: "^compare"},
		{host: "127.0.0.1:3900", want: "^compare"},
		{host: "s3.example", header: "Connection: close", want: "^compare"},
		{host: "granary:3900", header: "X-Forwarded-Host: s3.example", want: `from "s3.example" to "granary:3900"`},
		{host: "localhost:3900", header: "Via: 1.1 proxy", want: `Host to "localhost:3900"`},
		{host: "127.0.0.1:3900", header: "Connection: close", want: `Host to "127.0.0.1:3900"`},
		{host: "s3.example", header: "X-Forwarded-For: 192.0.2.1", signed: "accept-encoding", want: "Accept-Encoding"},
		{host: "s3.example", header: "X-Forwarded-Host: s3.example", want: "came through a proxy"},
	} {
		name, value, _ := strings.Cut(c.header, ": ")
		r := &Request{Host: c.host, Header: map[string][]string{name: {value}}}
		if got := explainMismatch(r, []string{c.signed, "host"}); !strings.Contains("^"+got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
