package inbound

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"granary/core/rt"
)

// client is a connection from an address.
type client struct {
	net.Conn
	from   net.TCPAddr
	closed bool
}

func (c *client) RemoteAddr() net.Addr { return &c.from }

func (c *client) Close() error {
	c.closed = true
	return nil
}

func connFrom(addr string) *client { return &client{from: net.TCPAddr{IP: net.ParseIP(addr)}} }

// acquireSlots takes n places for connections from an address. Those that get none have no place.
func acquireSlots(p *ConnLimiter, addr string, n int) (list []*client, places []*ConnSlot) {
	for range n {
		list = append(list, connFrom(addr))
		places = append(places, p.Acquire(list[len(list)-1]))
	}
	return list, places
}

func countClosed(list []*client) (n int) {
	for _, c := range list {
		if c.closed {
			n++
		}
	}
	return n
}

// TestOneAddressCannotTakeAllSlots checks that other addresses always get a quarter of the slots, and can
// then evict the busiest address's idle connections.
func TestOneAddressCannotTakeAllSlots(t *testing.T) {
	p := NewConnLimiter(LimiterOptions{Max: 16})
	flood, _ := acquireSlots(p, "192.0.2.1", 100)
	if n := countClosed(flood); n != 88 || countClosed(flood[:88]) != 88 {
		t.Errorf("%d of 100 idle connections were closed, want the first 88", n)
	}
	var honest []*client
	for i := range 8 {
		one, places := acquireSlots(p, fmt.Sprint("198.51.100.", i), 1)
		if places[0] == nil {
			t.Fatalf("address %d got no place", i)
		}
		honest = append(honest, one...)
	}
	if n := countClosed(flood); n != 92 || countClosed(honest) != 0 {
		t.Errorf("%d connections of the flood and %d others were closed, want 92 and 0", n, countClosed(honest))
	}
}

// logBuffer is a log.
type logBuffer struct {
	rt.Logger
	list []string
}

func (l *logBuffer) Warn(msg string, kv ...any) { l.list = append(l.list, fmt.Sprint(msg, kv)) }

// TestLogNamesBusiestAddress checks that refusing a client logs the address with the most connections, once.
func TestLogNamesBusiestAddress(t *testing.T) {
	log := &logBuffer{}
	p := NewConnLimiter(LimiterOptions{Max: 4, Log: log})
	for i, n := range []int{3, 1, 1, 1} {
		_, places := acquireSlots(p, fmt.Sprint("192.0.2.", i), n)
		for _, place := range places {
			if place != nil {
				place.SetIdle(false)
			}
		}
	}
	if len(log.list) != 1 || !strings.Contains(log.list[0], "192.0.2.0/32 held 3") {
		t.Errorf("the log has %q", log.list)
	}
}

// TestActiveConnectionsAreNotEvicted checks that a new connection is refused instead of evicting one that
// serves a request.
func TestActiveConnectionsAreNotEvicted(t *testing.T) {
	p := NewConnLimiter(LimiterOptions{Max: 16})
	flood, places := acquireSlots(p, "192.0.2.1", 12)
	for _, place := range places {
		place.SetIdle(false)
	}
	if _, more := acquireSlots(p, "192.0.2.1", 1); more[0] != nil {
		t.Error("an address got more than three quarters")
	}
	acquireSlots(p, "198.51.100.1", 2)
	acquireSlots(p, "198.51.100.2", 2)
	if _, more := acquireSlots(p, "198.51.100.3", 1); more[0] == nil {
		t.Error("a new address got none of the idle places")
	}
	places[3].SetIdle(true)
	if _, more := acquireSlots(p, "198.51.100.4", 1); more[0] == nil || !flood[3].closed {
		t.Error("a new address did not get the place of the idle connection")
	}
	if n := countClosed(flood); n != 1 {
		t.Errorf("%d of the flood were closed, want the idle one", n)
	}
}

func TestNetwork(t *testing.T) {
	for addr, want := range map[string]string{
		"192.0.2.1":            "192.0.2.1/32",
		"::ffff:192.0.2.1":     "192.0.2.1/32",
		"2001:db8:1:2:3:4:5:6": "2001:db8:1:2::/64",
	} {
		if got := ClientNetwork(&connFrom(addr).from); got != netip.MustParsePrefix(want) {
			t.Errorf("Network(%s) = %v, want %s", addr, got, want)
		}
	}
	if got := ClientNetwork(&net.UnixAddr{Name: "@"}); got != (netip.Prefix{}) {
		t.Errorf("Network of a Unix socket: %v", got)
	}
}

// TestLimiterMatchesModel performs random operations and checks each decision against the set of open
// connections.
func TestLimiterMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := NewConnLimiter(LimiterOptions{Max: rapid.IntRange(1, 12).Draw(t, "max")})
		type open struct {
			*client
			place *ConnSlot
			idle  int // when it became idle; 0: it serves a request
		}
		var all []*open
		count := func(addr string) (n int) {
			for _, o := range all {
				if o.from.IP.String() == addr {
					n++
				}
			}
			return n
		}
		for now := 1; now < 100; now++ {
			if len(all) > 0 && rapid.Bool().Draw(t, "old") {
				o := rapid.SampledFrom(all).Draw(t, "which")
				actions := []string{"release", "mark busy", "mark idle"}
				switch rapid.SampledFrom(actions).Draw(t, "action") {
				case "release":
					o.place.Release()
					o.place.Release()
					all = slices.DeleteFunc(all, func(x *open) bool { return x == o })
				case "mark busy":
					o.place.SetIdle(false)
					o.idle = 0
				case "mark idle":
					o.place.SetIdle(true)
					if o.idle == 0 {
						o.idle = now
					}
				}
				continue
			}
			addr := fmt.Sprint("192.0.2.", rapid.IntRange(1, 4).Draw(t, "address"))
			c := connFrom(addr)
			mine := count(addr)
			free := p.opts.Max - len(all)
			place := p.Acquire(c)
			var lost *open
			all = slices.DeleteFunc(all, func(o *open) bool {
				if o.closed {
					lost = o
				}
				return o.closed
			})
			if mine < 3*free && (place == nil || lost != nil) {
				t.Fatalf("%d free, %d of the address, and it got %v and closed %v", free, mine, place, lost)
			}
			if mine >= 3*free && place != nil && lost == nil {
				t.Fatalf("%d free, %d of the address, and it got one more", free, mine)
			}
			for _, o := range all {
				theirs := count(o.from.IP.String())
				switch {
				case o.idle == 0:
				case place == nil && (theirs > mine || o.from.IP.String() == addr):
					t.Fatalf("refused, though one of %d is idle", theirs)
				case lost != nil && o.from.IP.Equal(lost.from.IP) && o.idle < lost.idle:
					t.Fatal("another one has been idle longer")
				case lost != nil && theirs > max(mine, count(lost.from.IP.String())+1):
					t.Fatalf("an address with %d connections lost none", theirs)
				}
			}
			if lost != nil && lost.idle == 0 {
				t.Fatal("a request was cut")
			}
			if place != nil {
				all = append(all, &open{client: c, place: place, idle: now})
			}
			if p.open != len(all) || len(all) > p.opts.Max {
				t.Fatalf("%d taken of %d, and %d open", p.open, p.opts.Max, len(all))
			}
		}
	})
}
