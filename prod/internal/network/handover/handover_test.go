package handover

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
)

// keepSocket returns a set with one socket named "s3", whose listener is closed, and its port.
func keepSocket(t *testing.T, host string) (s *Sockets, port string) {
	t.Helper()
	l, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	s = new(Sockets)
	if err := s.Keep("s3", l.(*net.TCPListener)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s, fmt.Sprint(l.Addr().(*net.TCPAddr).Port)
}

// TestClaim checks that a connection made between two processes reaches the second if its address is unchanged, and
// that the socket is closed otherwise.
func TestClaim(t *testing.T) {
	for _, c := range []struct {
		oldHost, newAddress string
		isClaimed           bool
	}{
		{"127.0.0.1", "127.0.0.1:PORT", true},
		{"127.0.0.1", "localhost:PORT", true},
		{"127.0.0.1", "127.0.0.1:0", true},
		{"0.0.0.0", "0.0.0.0:PORT", true},
		{"0.0.0.0", ":PORT", true},
		{"127.0.0.1", "127.0.0.1:1", false},
		{"127.0.0.1", "0.0.0.0:PORT", false},
		{"0.0.0.0", "127.0.0.1:PORT", false},
		{"0.0.0.0", "", false},
	} {
		t.Run(c.oldHost+" to "+c.newAddress, func(t *testing.T) {
			kept, port := keepSocket(t, c.oldHost)
			client, err := net.Dial("tcp", "127.0.0.1:"+port)
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()

			inherited, env := Inherit(kept.Export([]string{"A=b"}))
			if !slices.Equal(env, []string{"A=b"}) {
				t.Errorf("later processes would get the environment %q", env)
			}
			l := inherited.Claim(map[string]string{"s3": strings.Replace(c.newAddress, "PORT", port, 1)})["s3"]
			if (l != nil) != c.isClaimed {
				t.Fatalf("claimed %v", l)
			}
			if l != nil {
				conn, err := l.Accept()
				if err != nil {
					t.Fatal(err)
				}
				conn.Close()
				l.Close()
			}
			if conn, err := net.Dial("tcp", "127.0.0.1:"+port); err == nil {
				conn.Close()
				t.Error("a copy of the socket is still open")
			}
		})
	}
}

// TestStaleEnvironment checks that a process never takes one of its own descriptors for an inherited socket.
func TestStaleEnvironment(t *testing.T) {
	own, _ := keepSocket(t, "127.0.0.1")
	inherited, _ := Inherit([]string{fmt.Sprint(envPrefix, "a b=x c=-1 d=1 e=999999 s3=", own.held[0].descriptor)})
	if len(inherited.held) > 0 {
		t.Errorf("inherited %v", inherited.held)
	}
}
