package s3test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"granary/sim/testtier"
)

func TestCrash(t *testing.T) {
	Run(t, Options{}, 1, func(t *testing.T, c *Cluster) {
		first, balanced := connect(c, 0), connect(c, AnyNode)
		time.AfterFunc(5*time.Millisecond, func() { c.Crash(0) })
		wantText(t, first.send("PUT", "interrupted", "x"), "connection reset")
		time.Sleep(day)
		wantText(t, first.send("GET", "k", ""), "connection refused")
		for range 10 {
			wantText(t, balanced.send("PUT", "k", "kept"), "status 200")
		}

		c.Crash(1)
		wantText(t, connect(c, 2).send("PUT", "other", "x"), "status 503")
		for node := range 3 {
			c.Restart(node)
		}
		time.Sleep(30 * time.Second)
		wantText(t, first.send("GET", "k", ""), "status 200 [kept]")
	})
}

func TestPartition(t *testing.T) {
	Run(t, Options{}, 1, func(t *testing.T, c *Cluster) {
		c.Partition(0, 1)
		wantText(t, connect(c, 0).send("PUT", "k", "x"), "status 200")
		wantText(t, connect(c, 2).send("GET", "k", ""), "status 503")
		time.Sleep(40 * day)
		c.Heal()
		wantText(t, connect(c, 2).send("GET", "k", ""), "status 200 [x]")
	})
}

func TestDiskFaults(t *testing.T) {
	for _, size := range []int{10, 300 << 10} { // in a row, and in a block
		Run(t, Options{}, 1, func(t *testing.T, c *Cluster) {
			client := connect(c, 0)
			put := func(key, want string) time.Duration {
				began := time.Now()
				wantText(t, client.send("PUT", key, key+randomText(size)), want)
				return time.Since(began)
			}
			c.FillDisk(1)
			put("a", "status 200")
			c.FillDisk(2)
			put("b", "status 507")
			c.Heal()

			c.SlowDisk(1, time.Second)
			c.SlowDisk(2, time.Second)
			slow := put("c", "status 200")
			c.Heal()
			if healthy := put("d", "status 200"); slow < time.Second || healthy >= time.Second {
				t.Errorf("a write took %v with slow disks, and %v afterwards", slow, healthy)
			}
		})
	}
}

func TestHealWaitsForSlowSyncs(t *testing.T) {
	Run(t, Options{Nodes: 1}, 1, func(t *testing.T, c *Cluster) {
		client := connect(c, 0)
		c.SlowDisk(0, syncDelayMax)
		wantText(t, client.send("PUT", "a", "x"), "status 503")
		c.SlowDisk(0, time.Millisecond)
		c.Heal()
		wantText(t, client.send("PUT", "b", "x"), "status 200")
	})
}

func TestRequestFaults(t *testing.T) {
	Run(t, Options{}, 1, func(t *testing.T, c *Cluster) {
		client := connect(c, AnyNode)
		c.LoseNextResponse(func(r *http.Request) bool { return r.URL.Path == "/bucket/k" })
		c.BreakNextDownload(nil)
		wantText(t, client.send("PUT", "other", "x"), "status 200")
		wantText(t, client.send("PUT", "k", "x", "If-Match", `"0"`), "status 404")
		wantText(t, client.send("GET", "k", ""), "status 404", "</Error>")
		wantText(t, client.send("PUT", "k", "abcd"), "connection reset")
		wantText(t, client.send("GET", "k", ""), "status 200 [ab] unexpected EOF")

		c.ThrottleNextRequest(nil)
		wantText(t, client.send("PUT", "k", "not written"), "status 503", "<Code>SlowDown</Code>")
		wantText(t, client.send("GET", "k", ""), "status 200 [abcd] <nil>")
	})
}

func TestCalmTransport(t *testing.T) {
	Run(t, Options{Nodes: 1, Faults: Faults{1, 1, 1, 1, 1, 1, 1}}, 1, func(t *testing.T, c *Cluster) {
		calm := testClient{c, "http://" + Host, c.CalmTransport()}
		connect(c, 0).send("GET", "k", "")
		time.Sleep(50 * time.Millisecond) // the random crash has begun
		wantText(t, calm.send("PUT", "k", "abcd"), "status 200")
		wantText(t, calm.send("GET", "k", ""), "status 200 [abcd] <nil>")
		if crashes := strings.Count(c.History(), "crashes"); crashes != 1 {
			t.Errorf("there were %d crashes", crashes)
		}
	})
}

// The requests of another client must not crash a node under a calm request.
func TestCalmTransportBesideOtherClient(t *testing.T) {
	Run(t, Options{Nodes: 1, Faults: Faults{Crash: 1}}, 1, func(t *testing.T, c *Cluster) {
		calm, other := testClient{c, "http://" + Host, c.CalmTransport()}, connect(c, 0)
		for range 5 {
			var requests sync.WaitGroup
			requests.Go(func() { other.send("GET", "k", "") })
			wantText(t, calm.send("PUT", "k", "x"), "status 200")
			requests.Wait()
		}

		other.send("PUT", "k", "y")
		wantText(t, c.History(), "crashes")
	})
}

func TestIgnoreInvocationID(t *testing.T) {
	for ignore, want := range map[bool]string{false: "status 200", true: "status 412"} {
		Run(t, Options{IgnoreInvocationID: ignore}, 1, func(t *testing.T, c *Cluster) {
			client, headers := connect(c, AnyNode), []string{"If-None-Match", "*", "Amz-Sdk-Invocation-Id", "1"}
			wantText(t, client.newRequest("PUT", "k", "x", headers...).Header["Authorization"], "amz-sdk-invocation-id")
			wantText(t, client.send("PUT", "k", "x", headers...), "status 200")
			wantText(t, client.send("PUT", "k", "x", headers...), want)
		})
	}
}

func TestRandomFaultsLeaveScriptedOnesAlone(t *testing.T) {
	Run(t, Options{Nodes: 1, Faults: Faults{Crash: 1}}, 1, func(t *testing.T, c *Cluster) {
		client := connect(c, 0)
		client.send("GET", "k", "")
		time.Sleep(50 * time.Millisecond) // the random crash has begun
		c.Crash(0)
		for range 2 {
			time.Sleep(time.Minute)
			wantText(t, client.send("GET", "k", ""), "connection refused")
		}
	})
}

func TestRandomFaultOfSingleNodeBeginsDuringRequest(t *testing.T) {
	Run(t, Options{Nodes: 1, Faults: Faults{Crash: 1}}, 5, func(t *testing.T, c *Cluster) {
		connect(c, 0).send("PUT", "k", "x")
		wantText(t, c.History(), "node 0 crashes")
	})
}

func TestRandomCrashesLeaveQuorum(t *testing.T) {
	Run(t, Options{Faults: Faults{Crash: 1}}, 1, func(t *testing.T, c *Cluster) {
		client := connect(c, AnyNode)
		for i := range 200 {
			if result := client.send("PUT", fmt.Sprint(i), "x"); strings.HasPrefix(result, "status 503") {
				t.Fatal(result)
			}
			time.Sleep(200 * time.Millisecond)
		}
		if crashes := strings.Count(c.History(), "crashes"); crashes < 5 {
			t.Errorf("there were only %d crashes", crashes)
		}
	})
}

func TestNoFaultBeginsAfterSetFaults(t *testing.T) {
	Run(t, Options{Faults: Faults{Crash: 1}}, 1, func(t *testing.T, c *Cluster) {
		time.AfterFunc(time.Microsecond, func() { c.SetFaults(Faults{}) })
		for range 3 {
			connect(c, 0).send("PUT", "k", "x")
		}
		if strings.Contains(c.History(), "FAULT") {
			t.Error("the fault that the first request had drawn was not canceled")
		}
	})
}

// TestRandomFaults checks that every kind of fault occurs, that none loses an acknowledged write, that all nodes work
// after Heal, and that a seed determines the whole run.
func TestRandomFaults(t *testing.T) {
	faults := Faults{0.1, 0.1, 0.1, 0.1, 0.1, 0.1, 0.1}
	run := func(seed uint64) (history string) {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, Options{Seed: seed, Faults: faults})
			var group sync.WaitGroup
			acknowledged := make([][]string, 3)
			for i := range acknowledged {
				client := connect(c, AnyNode)
				group.Go(func() {
					for n := range 10 {
						key := fmt.Sprint(i, "-", n)
						if strings.HasPrefix(client.send("PUT", key, key), "status 200") {
							acknowledged[i] = append(acknowledged[i], key)
						}
						client.send("GET", key, "")
						time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(3 * time.Second))) // in step
					}
				})
			}
			group.Wait()

			c.SetFaults(Faults{})
			c.Heal()
			for node, keys := range acknowledged {
				for _, key := range keys {
					wantText(t, connect(c, node).send("GET", key, ""), "status 200 ["+key+"] <nil>")
				}
			}
			c.control("", func() { history = fmt.Sprint(c.History(), c.sim.Sched.TraceHash()) })
		})
		return history
	}

	all := ""
	for seed := range uint64(testtier.Repetitions(5, 100)) {
		first, second := run(seed), run(seed)
		if first != second || strings.Contains(all, first) {
			t.Fatalf("seed %d has two histories, or that of another seed:\n%s\n\n%s", seed, first, second)
		}
		all += first
	}
	wantText(t, all, "crashes", "restarts", "a partition", "for each sync", "is full", "download broken",
		"throttled", "lost (connection reset)", "lost (connection closed)", "lost (503 instead)")
}
