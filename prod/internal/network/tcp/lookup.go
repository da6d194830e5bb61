package tcp

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"granary/core/lib/rpc"
	"granary/prod/internal/network/dial"
)

const (
	// lookupTimeout limits a lookup. The system's resolver waits five seconds for each name server that is down, and
	// does so again for each search domain.
	lookupTimeout = time.Minute
	// firstLookupWait is how long a dial waits for a name without known addresses. It leaves time for connecting.
	firstLookupWait = 2 * time.Second
	// refreshWait is the age of a lookup from which dials use the previous answer. It is shorter than the head start
	// that package nat gives a direct connection.
	refreshWait = 500 * time.Millisecond
)

// hostResolver looks up the host names of peers. A lookup outlives the dial that started it, so that a later dial can
// use a slow answer. An outdated address does no harm, because the peer must prove its key. It is safe for concurrent
// use.
type hostResolver struct {
	ctx        context.Context // ends all lookups
	lookupHost func(ctx context.Context, host string) ([]string, error)

	mu    sync.Mutex
	hosts map[string]*hostState
}

// hostState is the result of the lookups of one name.
type hostState struct {
	ips       []string      // from the latest lookup that succeeded
	err       error         // of the latest lookup that ended
	running   chan struct{} // closed when the current lookup ends; nil if there is none
	startedAt time.Time
}

// connect opens a TCP connection to addr, which is a host name or an IP address, with a port.
func (r *hostResolver) connect(ctx context.Context, dialer *net.Dialer, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return dialer.DialContext(ctx, "tcp", addr)
	}

	ips, lookupErr := r.resolve(ctx, host)
	if len(ips) == 0 {
		return nil, lookupErr
	}
	conn, err := dial.Any(ctx, dialer, ips, port)
	if err != nil && lookupErr != nil {
		err = fmt.Errorf("%w (the last known address; %w)", err, lookupErr)
	}
	return conn, err
}

// resolve starts a lookup unless one is running, waits briefly for it, and returns the newest known addresses. If the
// latest lookup has failed, it returns that error as well. Until the first lookup ends, the error is
// rpc.ErrLookupPending.
func (r *hostResolver) resolve(ctx context.Context, host string) ([]string, error) {
	r.mu.Lock()
	state := r.hosts[host]
	if state == nil {
		state = &hostState{err: fmt.Errorf("DNS lookup of %s: %w", host, rpc.ErrLookupPending)}
		r.hosts[host] = state
	}
	if state.running == nil {
		state.running, state.startedAt = make(chan struct{}), time.Now()
		go r.runLookup(host, state)
	}
	done, wait := state.running, firstLookupWait
	if len(state.ips) > 0 {
		wait = refreshWait - time.Since(state.startedAt)
	}
	r.mu.Unlock()

	select {
	case <-done:
	case <-time.After(wait):
	case <-ctx.Done():
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	return state.ips, state.err
}

func (r *hostResolver) runLookup(host string, state *hostState) {
	ctx, cancel := context.WithTimeout(r.ctx, lookupTimeout)
	defer cancel()
	ips, err := r.lookupHost(ctx, host)

	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		state.ips, state.err = ips, nil
	} else {
		state.err = fmt.Errorf("DNS: %w", err)
	}
	close(state.running)
	state.running = nil
}
