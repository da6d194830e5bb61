// Package realnode runs a store of sim/testbed as a real process, on the runtime of production. Clients reach it over
// HTTP, with the methods and the paths of S3.
package realnode

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/host"
	"granary/sim/testbed"
)

// Member is a node of the cluster.
type Member struct {
	Name, Zone string
	Peers      string // the host:port at which it accepts other nodes
}

// identity derives the node's key from its name. It protects nothing, so the network must be private.
func (m Member) identity() rpc.Identity { return rpc.Identity{Seed: sha256.Sum256([]byte(m.Name))} }

// Config describes a node.
type Config struct {
	Members []Member
	Self    int           // the index of this node
	Dir     string        // for its data
	Timeout time.Duration // of a request
}

// Serve opens a store, and serves the clients that connect to a listener. It logs to standard error, and panics if a
// task of the store fails. It returns only with an error, after which the process must end.
func Serve(c Config, open testbed.OpenFunc, clients net.Listener) error {
	self := c.Members[c.Self]
	fail := func(err error) {
		go panic(err) // the caller may be below a recover
		select {}
	}
	h, err := host.Open(host.Options{
		Identity: self.identity(),
		Listen:   self.Peers,
		Dir:      c.Dir,
		Logger:   slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
		Fail:     fail,
	})
	if err != nil {
		return err
	}

	turn := &turn{}
	node := testbed.Host{
		Name:      self.Name,
		Zone:      self.Zone,
		Env:       serialEnv{h.Env, turn},
		Transport: serialTransport{h.Transport, turn},
		KV:        serialKV{h.KV, turn},
		Fail:      fail,
		OpenDisk: func() (block.Disk, error) {
			d, err := h.OpenDisk()
			return serialDisk{d, turn}, err
		},
	}
	for _, m := range c.Members {
		node.Members, node.Addresses = append(node.Members, host.NodeID(m.identity())), append(node.Addresses, m.Peers)
	}
	var store testbed.Store
	turn.take(func() { store, err = node.Start(open) })
	if err != nil {
		return fmt.Errorf("open the store: %w", err)
	}
	return http.Serve(clients, &handler{store: store, env: node.Env, turn: turn, timeout: c.Timeout, fail: fail})
}

// handler serves the paths /BUCKET/KEY, whatever the bucket.
type handler struct {
	store   testbed.Store
	env     rt.Env
	turn    *turn
	timeout time.Duration
	fail    func(error)
}

// ServeHTTP implements http.Handler.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer func() { // package http would only drop the connection
		if value := recover(); value != nil {
			h.fail(fmt.Errorf("%v\n%s", value, debug.Stack()))
		}
	}()
	_, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	value, err := io.ReadAll(r.Body)
	if err == nil {
		h.turn.take(func() { value, err = h.callStore(r.Method, key, value) })
	}
	switch {
	case errors.Is(err, testbed.ErrNotFound):
		w.WriteHeader(http.StatusNotFound)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.Write(value)
	}
}

func (h *handler) callStore(method, key string, value []byte) ([]byte, error) {
	ctx, cancel := h.env.WithTimeout(h.env.Background(), h.timeout)
	defer cancel()
	switch method {
	case http.MethodPut:
		return nil, h.store.Put(ctx, key, value)
	case http.MethodDelete:
		deleter, canDelete := h.store.(testbed.Deleter)
		if !canDelete {
			rt.Break("the clients delete keys, but %T is not a testbed.Deleter", h.store)
		}
		return nil, deleter.Delete(ctx, key)
	}
	return h.store.Get(ctx, key)
}
