package app

import "testing"

func TestIsLocalURL(t *testing.T) {
	for link, want := range map[string]bool{
		"http://blog.localhost:3902/": true,
		"http://127.0.0.1:3900/b/k":   true,
		"http://[::1]/":               true,
		"https://blog.example.org/":   false,
		"http://notlocalhost/":        false,
		"":                            false,
	} {
		if got := IsLocalURL(link); got != want {
			t.Errorf("%q: %v, want %v", link, got, want)
		}
	}
}
