package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"granary/core/service/diagnosis"
	"granary/prod/internal/config"
	"granary/prod/internal/network/inbound"
)

// These times govern a requested restart. docs/how-to/change-layout.md states them for operators.
const (
	// balancerNotice is how long a node reports that it is not ready before it stops serving, if its readiness was
	// probed within probeMemory. With its default settings, HAProxy needs six seconds to react.
	balancerNotice = 10 * time.Second
	probeMemory    = time.Minute
	// clientNotice applies otherwise. It lets busy clients learn from a response that their connection is closing.
	clientNotice = time.Second
	// slowRequestAge is inbound.DrainOptions.SlowAfter.
	slowRequestAge = time.Second
	// restartGrace limits two waits during which new connections are queued: for the last requests, and then for
	// background writes. Repair completes a background write that is cut off.
	restartGrace = 5 * time.Second
	// flushTimeout is the time that the servers get to close their idle connections in an orderly way.
	flushTimeout = 100 * time.Millisecond
	// handoverTimeout is how long connections stay queued while the node closes its storage, and again while it
	// opens it. A disk that takes longer probably hangs, and a refusal serves clients better, because it sends
	// them to another node.
	handoverTimeout = 20 * time.Second
	// readinessPollInterval is the interval at which a restarted node checks whether it can serve queued connections.
	readinessPollInterval = 20 * time.Millisecond
)

// handoverAddresses returns the addresses of the sockets that stay open during a restart, by their settings. The admin
// port is not among them, so that a health check fails when the node closes it. Mail clients and peers reconnect.
func handoverAddresses(c config.Config) map[string]string {
	addresses := map[string]string{
		"s3.listen":            c.S3.Listen,
		"k2v.listen":           c.K2V.Listen,
		"admin.members_listen": c.Admin.MembersListen,
	}
	if c.Web.Listen != "" {
		addresses["web.listen"] = c.Web.Listen
		addresses["web.http_listen"] = c.Web.HTTPListen
	}
	return addresses
}

// withRestartNotice notes the readiness probes of load balancers. Once the node is stopping, it also ends each
// connection after its response: closing it later could cross the client's next request.
func (d *Daemon) withRestartNotice(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isBalancerProbe(r) {
			d.lastProbe.Store(new(time.Now()))
		}
		if d.stopping.Load() {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

// isBalancerProbe reports whether a request looks like a health check over the network. A false positive only delays a
// restart by balancerNotice.
func isBalancerProbe(r *http.Request) bool {
	if r.URL.Path != "/readyz" && !strings.HasPrefix(r.URL.Path, "/minio/health/") {
		return false
	}
	_, isTCP := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	return isTCP
}

// stopForRestart is like Stop, but serves new requests while it waits for the running ones, and leaves the clients'
// sockets open in Options.Sockets.
func (d *Daemon) stopForRestart(ctx context.Context) error {
	return d.stopWith(func() error {
		began := time.Now()
		err := d.mail.stop(ctx)
		notice := clientNotice
		if probed := d.lastProbe.Load(); probed != nil && began.Sub(*probed) < probeMemory {
			notice = balancerNotice
		}
		time.Sleep(notice - time.Since(began))

		resume, unfinished := inbound.Drain(ctx, d.listeners.allHTTP, inbound.DrainOptions{
			Began:     began,
			SlowAfter: slowRequestAge,
			Grace:     restartGrace,
		})
		defer resume()
		if unfinished > 0 {
			err = errors.Join(err, fmt.Errorf("aborted requests that did not finish in time: %d", unfinished))
		}

		err = errors.Join(err, d.keepSockets())
		giveUp := time.AfterFunc(handoverTimeout, d.opts.Sockets.Close)
		defer giveUp.Stop()

		flushCtx, cancelFlush := context.WithTimeout(ctx, flushTimeout)
		defer cancelFlush()
		_ = d.shutDownServers(flushCtx) // Drain has counted the requests that this aborts

		writesCtx, cancelWrites := context.WithTimeout(context.WithoutCancel(ctx), restartGrace)
		defer cancelWrites()
		return errors.Join(err, d.stopNodeAndClose(writesCtx))
	})
}

// keepSockets adds the clients' sockets to Options.Sockets.
func (d *Daemon) keepSockets() error {
	for key := range handoverAddresses(d.opts.Config) {
		if l := d.listeners.bySetting[key]; l != nil {
			if err := d.opts.Sockets.Keep(key, l.Listener.(*net.TCPListener)); err != nil {
				return fmt.Errorf("keep the socket of %s open: %w", key, err)
			}
		}
	}
	return nil
}

// holdInheritedListeners leaves the connections of inherited sockets queued until the node has reached its peers, since
// their requests would otherwise fail with 503. A node that does not become ready in time answers as well as it can.
func (d *Daemon) holdInheritedListeners() {
	var held []*inbound.Listener
	for key := range d.listeners.inherited {
		held = append(held, d.listeners.bySetting[key])
	}
	if len(held) == 0 {
		return
	}

	resume := inbound.Pause(held)
	deadline := time.Now().Add(diagnosis.ConnectGracePeriod)
	go func() {
		defer resume()
		for !d.stopping.Load() && time.Now().Before(deadline) && d.CheckReady() != nil {
			time.Sleep(readinessPollInterval)
		}
	}()
}
