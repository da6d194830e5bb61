package inbound

import (
	"crypto/tls"
	"net/http"
	"net/netip"
	"strings"
	"testing"
)

var proxies = TrustedProxies{netip.MustParsePrefix("10.0.0.0/24"), netip.MustParsePrefix("2001:db8::1/128")}

func TestSetClient(t *testing.T) {
	for _, c := range []struct {
		name, from string
		hops       []string
		scheme     string
		tls        bool
		want       string
		secure     bool
	}{
		{
			name:   "a client that lies",
			from:   "192.0.2.1:5",
			hops:   []string{"10.0.0.1"},
			scheme: "https",
			want:   "192.0.2.1:5",
		},
		{
			name:   "a client by TLS",
			from:   "192.0.2.1:5",
			scheme: "http",
			tls:    true,
			want:   "192.0.2.1:5",
			secure: true,
		},
		{name: "a proxy of its own accord", from: "10.0.0.1:5", tls: true, want: "10.0.0.1:5", secure: true},
		{
			name:   "a proxy",
			from:   "10.0.0.1:5",
			hops:   []string{"192.0.2.1"},
			scheme: "https",
			want:   "192.0.2.1:0",
			secure: true,
		},
		{
			name:   "plain HTTP to the proxy",
			from:   "10.0.0.1:5",
			hops:   []string{"192.0.2.1"},
			scheme: "http",
			tls:    true,
			want:   "192.0.2.1:0",
		},
		{
			name: "nothing said of TLS",
			from: "10.0.0.1:5",
			hops: []string{"192.0.2.1"},
			tls:  true,
			want: "192.0.2.1:0",
		},
		{
			name: "what the client wrote itself",
			from: "10.0.0.1:5",
			hops: []string{"10.0.0.9, 198.51.100.1", "192.0.2.1,10.0.0.2"},
			want: "192.0.2.1:0",
		},
		{name: "IPv6", from: "[2001:db8::1]:5", hops: []string{"2001:db8::2"}, want: "[2001:db8::2]:0"},
		{
			name: "with ports",
			from: "10.0.0.1:5",
			hops: []string{"[2001:db8::2]:7, [2001:db8::1]:8"},
			want: "[2001:db8::2]:0",
		},
		{
			name: "IPv4 as IPv6",
			from: "[::ffff:10.0.0.1]:5",
			hops: []string{"::ffff:192.0.2.1"},
			want: "192.0.2.1:0",
		},
		{name: "only proxies", from: "10.0.0.1:5", hops: []string{"10.0.0.3, 10.0.0.2"}, want: "10.0.0.3:0"},
		{
			name: "a hidden client",
			from: "10.0.0.1:5",
			hops: []string{"192.0.2.1, unknown"},
			want: "10.0.0.1:5",
		},
		{name: "a Unix socket", from: "@", hops: []string{"192.0.2.1"}, want: "@"},
	} {
		r := &http.Request{RemoteAddr: c.from, Header: http.Header{"X-Forwarded-For": c.hops}}
		if c.scheme != "" {
			r.Header.Set("X-Forwarded-Proto", c.scheme)
		}
		if c.tls {
			r.TLS = &tls.ConnectionState{}
		}
		if proxies.ApplyForwardedHeaders(r); r.RemoteAddr != c.want || (r.TLS != nil) != c.secure {
			t.Errorf("%s: from %s, TLS %v, want %s, %v", c.name, r.RemoteAddr, r.TLS != nil, c.want, c.secure)
		}
	}
}

// FuzzClient compares client with a plain reading of the list.
//
//fuzz:strangers
func FuzzClient(f *testing.F) {
	f.Add("192.0.2.1, 10.0.0.2")
	f.Add("[2001:db8::2]:7,,unknown")
	f.Fuzz(func(t *testing.T, hops string) {
		var want netip.Addr
		list := strings.Split(hops, ",")
		for i := range list {
			hop, err := parseHop(strings.TrimSpace(list[len(list)-1-i]))
			if err != nil {
				break
			}
			if want = hop; !proxies.isTrusted(hop) {
				break
			}
		}
		if got := proxies.forwardedClient(hops); got != want {
			t.Errorf("client(%q) = %v, want %v", hops, got, want)
		}
	})
}
