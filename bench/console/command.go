// Package console implements "bench console", which serves the web console of a simulated cluster on loopback
// and prints a sign-in link. Simulated time advances only while the cluster handles a request, so its state
// stays fixed; POST /tick advances it by one second.
//
// The scripts in this directory test and time the console in Chromium.
package console

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"time"

	"granary/bench/harness"
	"granary/core/api/admin"
	"granary/core/api/console"
	"granary/sim/world"
)

// Main runs the console subcommand until ctx is cancelled.
func Main(ctx context.Context, h *harness.Harness) error {
	names := strings.Join(slices.Sorted(maps.Keys(scenes)), ", ")
	scene := h.Flags.String("scene", "healthy", "one of "+names)
	if err := h.Parse(); err != nil {
		return err
	}
	if scenes[*scene] == nil {
		return fmt.Errorf("-scene %s: want one of %s", *scene, names)
	}
	c := scenes[*scene]()
	pages, s3 := must(net.Listen("tcp", "127.0.0.1:0")), must(net.Listen("tcp", "127.0.0.1:0"))
	at := admin.Console{URL: "http://" + pages.Addr().String(), S3: "http://" + s3.Addr().String()}
	api, link := c.admin(at), httptest.NewRecorder()
	c.bridge(api.Trusted()).ServeHTTP(link,
		httptest.NewRequest("POST", "/v1/sessions", strings.NewReader(`{"scope":"admin"}`)))
	fmt.Print(link.Body)
	go func() { check(http.Serve(s3, console.CrossOrigin(at.URL, c.bridge(c.Machines[0].Node.S3())))) }()
	http.Handle("/", console.Pages(at.S3, c.bridge(api.Guarded())))
	http.HandleFunc("POST /tick", func(http.ResponseWriter, *http.Request) {
		c.turn.Lock()
		defer c.turn.Unlock()
		check(c.Sched.Run(1013 * time.Millisecond)) // at whole seconds the timers of all nodes are due
	})
	go func() { check(http.Serve(pages, nil)) }()
	<-ctx.Done()
	return nil
}

// cluster is a simulated cluster whose first node serves real requests, one at a time.
type cluster struct {
	*world.World
	turn sync.Mutex
}

// on runs f as a task of a machine, and the simulation until f has returned.
func (c *cluster) on(m *world.Machine, f func(context.Context)) {
	c.turn.Lock()
	defer c.turn.Unlock()
	done := false
	m.Env.Go("console", func() {
		f(m.Env.Background())
		done = true
	})
	check(c.Sched.RunUntil(time.Hour, func() bool { return done }))
}

// admin returns the admin API of the first node.
func (c *cluster) admin(at admin.Console) (api *admin.Handler) {
	m := c.Machines[0]
	facts := func(context.Context) admin.Facts {
		return admin.Facts{Version: "simulated", Name: m.Name, Uptime: m.Env.Now(), S3Region: world.Region,
			MetadataFsync: true, BlocksFsync: true}
	}
	c.on(m, func(context.Context) {
		api = m.Node.Admin(admin.Config{Facts: facts, Ready: m.Node.Serving, Console: at})
	})
	return api
}

// bridge passes real requests to a handler of the first node.
func (c *cluster) bridge(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		answer := httptest.NewRecorder()
		c.on(c.Machines[0], func(ctx context.Context) { h.ServeHTTP(answer, r.WithContext(ctx)) })
		maps.Copy(w.Header(), answer.Header())
		w.WriteHeader(answer.Code)
		answer.Body.WriteTo(w)
	})
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
