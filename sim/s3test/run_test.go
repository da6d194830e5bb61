package s3test

import (
	"crypto/rand"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// withCluster returns a test that runs f with three seeds.
func withCluster(f func(*testing.T, *Cluster)) func(*testing.T) {
	return func(t *testing.T) { Run(t, Options{Nodes: 1}, 3, f) }
}

// withMatch returns a test in which the match function of a scripted fault calls f.
func withMatch(f func(*testing.T, *Cluster)) func(*testing.T) {
	return withCluster(func(t *testing.T, c *Cluster) {
		c.ThrottleNextRequest(func(*http.Request) bool {
			f(t, c)
			return true
		})
		connect(c, 0).send("GET", "k", "")
	})
}

// failures lists tests that must fail, with parts of their output.
var failures = []struct {
	name string
	test func(*testing.T)
	want []string
}{
	{"assertion(1)", withCluster(func(t *testing.T, c *Cluster) {
		c.Crash(0)
		connect(c, 0).send("GET", "k", "")
		if c.Seed > 0 {
			t.Fatal("wrong")
		}
	}), []string{"FAULT: node 0 crashes", "client 1, node 0: GET /bucket/k -> dial",
		`go test -run '^TestFailures$/^assertion\(1\)$/^seed=1$'`, "/sim/s3test\n"}},

	{"mutex", withCluster(func(t *testing.T, c *Cluster) {
		var mu sync.Mutex
		mu.Lock()
		go func() {
			defer mu.Unlock()
			connect(c, 0).send("GET", "k", "")
		}()
		mu.Lock()
	}), []string{"cannot advance", "sync.(*Mutex).Lock", "run_test.go", "to repeat"}},

	{"busy", withCluster(func(t *testing.T, c *Cluster) {
		var isDone atomic.Bool
		go func() {
			defer isDone.Store(true)
			connect(c, 0).send("GET", "k", "")
		}()
		for !isDone.Load() {
		}
	}), []string{"cannot advance", "run_test.go"}},

	{"spin", withCluster(func(*testing.T, *Cluster) {
		for began := time.Now(); time.Since(began) < time.Second; {
		}
	}), []string{"cannot advance", "run_test.go", "to repeat"}},

	{"timeout", func(t *testing.T) {
		timeout := make(chan time.Time, 1)
		beforeTimeout = func(*testing.T) <-chan time.Time { return timeout }
		Run(t, Options{Nodes: 1}, 3, func(_ *testing.T, c *Cluster) {
			connect(c, 0).send("GET", "k", "")
			timeout <- time.Time{}
			for range time.Tick(time.Millisecond) {
			}
		})
	}, []string{"about to expire", "run_test.go", "404 NoSuchKey", "to repeat"}},

	{"match-blocks", withMatch(func(*testing.T, *Cluster) {
		var mu sync.Mutex
		mu.Lock()
		mu.Lock()
	}), []string{"cannot advance", "sync.(*Mutex).Lock", "no response yet"}},
	{"match-uses-cluster", withMatch(func(_ *testing.T, c *Cluster) { c.Crash(0) }),
		[]string{"must not use the cluster", "(*Cluster).Crash"}},
	{"match-panics", withMatch(func(*testing.T, *Cluster) { panic("wrong") }),
		[]string{"passed to ThrottleNextRequest has panicked: wrong", "run_test.go"}},
	{"match-fails", withMatch(func(t *testing.T, _ *Cluster) { t.Fatal("wrong") }),
		[]string{"wrong", "404 NoSuchKey"}},

	{"deadlock", withCluster(func(t *testing.T, c *Cluster) {
		connect(c, 0).send("GET", "k", "")
		select {}
	}), []string{"all goroutines in bubble are blocked", "run_test.go", "404 NoSuchKey", "to repeat"}},

	{"leak", withCluster(func(*testing.T, *Cluster) { go time.Sleep(time.Hour) }),
		[]string{"must stop the goroutines", "time.Sleep"}},
	{"node", withCluster(func(_ *testing.T, c *Cluster) { c.Crash(1) }),
		[]string{"there is no node 1", "to repeat"}},
	{"partition", withCluster(func(_ *testing.T, c *Cluster) { c.Partition(0, 0) }),
		[]string{"Partition was given all nodes"}},
	{"delay", withCluster(func(_ *testing.T, c *Cluster) { c.SlowDisk(0, time.Hour) }),
		[]string{"at most 1m0s"}},
	{"url", withCluster(func(_ *testing.T, c *Cluster) { c.URL(0) }),
		[]string{"URL cannot be used in a synctest bubble"}},
	{"nested", withCluster(func(t *testing.T, _ *Cluster) { Run(t, Options{}, 1, nil) }),
		[]string{"Run creates its own synctest bubbles"}},
	{"unmatched", func(t *testing.T) { New(t, Options{Nodes: 1}).LoseNextResponse(nil) },
		[]string{"LoseNextResponse was called, but no request has matched it", "requests and faults with seed 0"}},
	{"options", func(t *testing.T) { New(t, Options{Nodes: -1}) }, []string{"Nodes is -1"}},
	{"seeds", func(t *testing.T) { Run(t, Options{}, 0, nil) }, []string{"the number of seeds is 0"}},

	{"sweep-error", func(t *testing.T) { Sweep(t, Options{Nodes: 1}, putWithAttempts(1)) },
		[]string{"step 1 of 5, reset:1, PUT /bucket/k", "the program has failed: no response", "FAULT: response lost",
			`to repeat this step, run: go test -run '^TestFailures$/^sweep-error$/^step=reset:1$'`}},
	{"sweep-baseline", func(t *testing.T) {
		p := putWithAttempts(0)
		p.Check = func(*testing.T, *Cluster, error) {}
		Sweep(t, Options{Nodes: 1}, p)
	}, []string{"running without a fault", "the program has failed"}},
	{"sweep-timeout", func(t *testing.T) {
		p := putWithAttempts(2)
		p.Timeout = 5 * time.Second
		Sweep(t, Options{Nodes: 1}, p)
	}, []string{"step=reset:1", "has not finished within 5s"}},
	{"sweep-hang", func(t *testing.T) { Sweep(t, Options{Nodes: 1}, putWithAttempts(2)) },
		[]string{"step=hang:1", "kept waiting for a response", "FAULT: never answered"}},
	{"sweep-faults", func(t *testing.T) { Sweep(t, Options{Faults: DefaultFaults()}, putWithAttempts(1)) },
		[]string{"a sweep has no random faults"}},

	{"granary", withCluster(func(_ *testing.T, c *Cluster) {
		c.control("", func() { c.sim.Sched.Fail(errors.New("broken invariant")) })
	}), []string{"granary itself has failed with seed 0", "broken invariant"}},

	{"parallel", func(t *testing.T) {
		t.Parallel()
		Run(t, Options{Nodes: 1}, 1, func(t *testing.T, _ *Cluster) { t.Fail() })
	}, []string{"crypto/rand is not seeded"}},
}

// TestFailures runs each of the failures in a process of its own.
func TestFailures(t *testing.T) {
	for _, failure := range failures {
		t.Run(failure.name, func(t *testing.T) {
			if os.Getenv("S3TEST_FAIL") != "" {
				if failure.want[0] == "cannot advance" {
					sampleInterval = time.Millisecond
				}
				failure.test(t)
				return
			}
			child := exec.Command(os.Args[0], "-test.timeout=2m", "-test.run=^"+regexp.QuoteMeta(t.Name())+"$")
			child.Env = append(os.Environ(), "S3TEST_FAIL=1")
			output, err := child.CombinedOutput()
			wantText(t, err, "exit status 1")
			wantText(t, string(output), failure.want...)
			for _, unwanted := range []string{"seed=2", "step=close", "sim/sched", "DATA RACE"} {
				if strings.Contains(string(output), unwanted) {
					t.Errorf("the output contains %q:\n%s", unwanted, output)
				}
			}
		})
	}
}

func TestRunSeedsCryptoRand(t *testing.T) {
	var drawn [2][]string
	for i := range drawn {
		Run(t, Options{Nodes: 1}, 2, func(*testing.T, *Cluster) { drawn[i] = append(drawn[i], rand.Text()) })
	}
	if !slices.Equal(drawn[0], drawn[1]) || drawn[0][0] == drawn[0][1] {
		t.Errorf("two runs with two seeds drew %v", drawn)
	}
}

func TestParallelClusters(t *testing.T) {
	for _, name := range []string{"a", "b"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			Run(t, Options{}, 2, func(t *testing.T, c *Cluster) {
				wantText(t, connect(c, 0).send("PUT", "k", randomText(300<<10), "If-None-Match", "*"), "status 200")
			})
		})
	}
}
