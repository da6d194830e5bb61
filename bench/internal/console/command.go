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

	"granary/bench/internal/harness"
	"granary/core/api/admin"
	"granary/core/api/audit"
	"granary/core/api/console"
	"granary/core/service/nodeinfo"
	"granary/sim/world"
)

// Main runs the console subcommand until ctx is cancelled.
func Main(ctx context.Context, h *harness.Harness) error {
	names := strings.Join(slices.Sorted(maps.Keys(scenarios)), ", ")
	scene := h.Flags.String("scene", "healthy", "one of "+names)
	if err := h.ParseFlags(); err != nil {
		return err
	}
	if scenarios[*scene] == nil {
		return fmt.Errorf("-scene %s: want one of %s", *scene, names)
	}
	c := scenarios[*scene]()
	pages, s3 := must(net.Listen("tcp", "127.0.0.1:0")), must(net.Listen("tcp", "127.0.0.1:0"))
	at := nodeinfo.ConsoleOrigins{URL: "http://" + pages.Addr().String(), S3: "http://" + s3.Addr().String()}
	api, link := c.startAdminAPIs(at), httptest.NewRecorder()
	c.bridgeHandler(api.WithoutAuth()).ServeHTTP(link,
		httptest.NewRequest("POST", "/v1/sign-in-links", strings.NewReader(`{"scope":"admin"}`)))
	fmt.Print(link.Body)
	go func() {
		fatalOnError(http.Serve(s3, console.AllowOrigin(at.URL, c.bridgeHandler(c.Machines[0].Node.S3()))))
	}()
	http.Handle("/", console.NewHandler(at.S3, c.bridgeHandler(api.WithTokenAuth())))
	http.HandleFunc("POST /tick", func(http.ResponseWriter, *http.Request) {
		c.mu.Lock()
		defer c.mu.Unlock()
		fatalOnError(c.Sched.Run(1013 * time.Millisecond)) // avoid whole seconds, at which the timers of all nodes fire
	})
	go func() { fatalOnError(http.Serve(pages, nil)) }()
	<-ctx.Done()
	return nil
}

// simCluster is a simulated cluster whose first node serves real HTTP requests, one at a time.
type simCluster struct {
	*world.World
	mu sync.Mutex
}

// runOnMachine runs f as a task of a machine and advances the simulation until f returns.
func (c *simCluster) runOnMachine(m *world.Machine, f func(context.Context)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	done := false
	m.Env.Go("console", func() {
		f(m.Env.Background())
		done = true
	})
	fatalOnError(c.Sched.RunUntil(time.Hour, func() bool { return done }))
}

// startAdminAPIs creates the admin API of every running node, and returns that of the first.
func (c *simCluster) startAdminAPIs(at nodeinfo.ConsoleOrigins) (api *admin.Handler) {
	for i, m := range slices.Backward(c.Machines) {
		if m.Down() {
			continue
		}
		facts := func(ctx context.Context) nodeinfo.Process {
			space := m.Node.Health().LocalSpace(ctx)
			return nodeinfo.Process{
				Version:       "simulated",
				Name:          m.Name,
				Uptime:        m.Env.Now(),
				S3Region:      world.Region,
				MetadataFsync: true,
				BlocksFsync:   true,
				DiskTotal:     space.Capacity,
				DiskFree:      space.Free,
			}
		}
		c.runOnMachine(m, func(context.Context) {
			recent := audit.NewRecentRequests(m.Env) // sample traffic that differs between the nodes
			for range 10 * (i + 1) {
				recent.Add(audit.Entry{API: "s3", Status: http.StatusOK, Sent: 500e3})
			}
			recent.Add(audit.Entry{
				API:       "s3",
				From:      "192.0.2.7:50312",
				Operation: "GetObject",
				Bucket:    "photos",
				Object:    "001.jpg",
				Status:    http.StatusForbidden,
				Error:     "AccessDenied",
			})
			api = m.Node.Admin(admin.Config{
				ProcessInfo: facts,
				Ready:       m.Node.CheckServing,
				Console:     at,
				Recent:      recent,
			})
		})
	}
	return api
}

// bridgeHandler runs each real HTTP request through a handler inside the simulation of the first node.
func (c *simCluster) bridgeHandler(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		answer := httptest.NewRecorder()
		c.runOnMachine(c.Machines[0], func(ctx context.Context) { h.ServeHTTP(answer, r.WithContext(ctx)) })
		maps.Copy(w.Header(), answer.Header())
		w.WriteHeader(answer.Code)
		answer.Body.WriteTo(w)
	})
}

func fatalOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](v T, err error) T {
	fatalOnError(err)
	return v
}
