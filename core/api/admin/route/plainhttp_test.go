package route

import "testing"

func TestCheckTransport(t *testing.T) {
	for destination, isRefused := range map[string]bool{
		"":                                       false,
		"/mnt/backup":                            false,
		"https://s3.example.org":                 false,
		"http://127.0.0.1:3900":                  false,
		"http://localhost":                       false,
		"http://minio:9000":                      false,
		"http://NAS.local":                       false,
		"http://s3.store.svc.cluster.local":      false,
		"http://192.168.1.2":                     false,
		"http://100.101.102.103":                 false,
		"http://[fd00::1]:80":                    false,
		"http://[fe80::1%25eth0]":                false,
		"http://[::ffff:10.0.0.1]":               false,
		"ntfy://ntfy.example.org/topic":          false,
		"ntfy://10.0.0.1/topic?scheme=http":      false,
		"https://example.org/?scheme=http":       false,
		"http://s3.example.org":                  true,
		"HTTP://s3.example.org":                  true,
		"http://local.example.org":               true,
		"http://203.0.113.7":                     true,
		"http://[2001:db8::1]":                   true,
		"ntfy://example.org/topic?Scheme=HTTP":   true,
		"matrix://:t@example.org?disableTLS=Yes": true,
	} {
		if err := CheckTransport(destination, false, "http://other.example.org"); (err != nil) != isRefused {
			t.Errorf("%s: %v", destination, err)
		}
		if CheckTransport(destination, true) != nil || CheckTransport(destination, false, destination) != nil {
			t.Errorf("%s is refused although it is allowed or stored", destination)
		}
	}
}
