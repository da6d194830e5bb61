// Package dial opens a TCP connection to a host whose name has already been resolved.
//
// The deadline of a net.Dialer includes the lookup, during which the resolver waits five seconds for each name server
// that is down. Callers with a short deadline for connecting therefore look the name up separately.
package dial

import (
	"cmp"
	"context"
	"errors"
	"net"
	"time"
)

// attemptDelay is the head start of each address over the next.
const attemptDelay = 250 * time.Millisecond

// Any connects to a port at the first of a host's IP addresses that answers. It starts with the first address, and adds
// the next whenever an attempt fails or 250 ms have passed.
//
// Errors: that of the attempt which failed first.
// Source: Happy Eyeballs (RFC 8305, section 5).
func Any(ctx context.Context, dialer *net.Dialer, ips []string, port string) (net.Conn, error) {
	type result struct {
		conn net.Conn
		err  error
	}
	results, returned := make(chan result), make(chan struct{})
	defer close(returned)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	attempt := func(ip string) {
		conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(ip, port))
		select {
		case results <- result{conn, err}:
		case <-returned:
			if err == nil {
				conn.Close()
			}
		}
	}

	var firstErr error
	for started, failed := 0, 0; failed < len(ips); {
		var nextIsDue <-chan time.Time
		if started < len(ips) {
			go attempt(ips[started])
			started++
			nextIsDue = time.After(attemptDelay)
		}

		select {
		case <-nextIsDue:
		case r := <-results:
			if r.err == nil {
				return r.conn, nil
			}
			firstErr = cmp.Or(firstErr, r.err)
			failed++
		}
	}
	return nil, cmp.Or(firstErr, errors.New("the host has no IP address"))
}
