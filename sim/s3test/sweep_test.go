package s3test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"
)

// Each request gets each fault that fits it, once, while the set-up and the check get none.
func TestSweep(t *testing.T) {
	var runs []string
	Sweep(t, Options{Nodes: 1}, Program{
		MaxSteps: 9, // the client has no timeout
		SetUp:    func(t *testing.T, c *Cluster) { wantText(t, connect(c, 0).send("PUT", "old", "ab"), "status 200") },
		Run: func(_ context.Context, _ *testing.T, c *Cluster) error {
			client, calm := connect(c, 0), testClient{c, "http://" + Host, c.CalmTransport()}
			results := []string{
				client.send("HEAD", "missing", ""),
				calm.send("PUT", "calm", "x"),
				client.send("PUT", "new", "x"),
				client.send("GET", "old", ""),
				client.send("GET", "old", ""),
			}
			runs = append(runs, summarize(results))
			return nil
		},
		Check: func(t *testing.T, c *Cluster, _ error) {
			wantText(t, connect(c, 0).send("GET", "old", ""), "status 200 [ab] <nil>")
			runs[len(runs)-1] += ", then " + summarize([]string{connect(c, 0).send("GET", "new", "")})
		},
	})

	want := []string{
		"404 200 200 200 200, then 200",
		"404 200 reset 200 200, then 200",
		"404 200 EOF 200 200, then 200",
		"404 200 503 200 200, then 200",
		"404 200 200 broken 200, then 200",
		"404 200 200 200 broken, then 200",
		"503 200 200 200 200, then 200",
		"404 200 503 200 200, then 404",
		"404 200 200 503 503, then 200", // a refusal covers the repetitions of its request
		"404 200 200 200 503, then 200",
	}
	if !slices.Equal(runs, want) {
		t.Errorf("got the runs\n%s\nwant\n%s", strings.Join(runs, "\n"), strings.Join(want, "\n"))
	}
}

// summarize reduces each result of testClient.send to a word.
func summarize(results []string) string {
	var words []string
	for _, result := range results {
		fields := strings.Fields(result)
		switch {
		case strings.HasSuffix(result, "unexpected EOF"):
			words = append(words, "broken")
		case strings.HasSuffix(result, "connection reset by peer"):
			words = append(words, "reset")
		case fields[0] == "status":
			words = append(words, fields[1])
		default:
			words = append(words, fields[len(fields)-1])
		}
	}
	return strings.Join(words, " ")
}

// putWithAttempts returns a program that writes an object, and reports an error if all its attempts fail. It ignores
// its context.
func putWithAttempts(attempts int) Program {
	return Program{Run: func(_ context.Context, _ *testing.T, c *Cluster) error {
		result := ""
		for range attempts {
			result = connect(c, 0).send("PUT", "k", "x")
			if strings.HasPrefix(result, "status 200") {
				return nil
			}
			time.Sleep(10 * time.Second)
		}
		return errors.New(result)
	}}
}

// Under a refusal, a program may give up, or keep retrying until the time limit.
func TestSweepToleratesRefusals(t *testing.T) {
	for _, p := range []Program{putWithAttempts(2), putWithAttempts(1e9)} {
		p.MaxSteps = 4
		Sweep(t, Options{Nodes: 1}, p)
	}
}

// An unanswered request has no effect, and lasts until the client's timeout. Its repetition is served.
func TestHangLastsUntilTheClientGivesUp(t *testing.T) {
	Run(t, Options{Nodes: 1}, 1, func(t *testing.T, c *Cluster) {
		step, err := ParseStep("hang:1")
		must(t, err)
		client := connect(c, 0)
		c.RunStep(step, func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			r, _ := http.NewRequestWithContext(ctx, "PUT", client.endpoint+"/"+Bucket+"/k", nil)
			_, err := client.transport.RoundTrip(signer.PreSignV4(*r, c.AccessKey, c.SecretKey, "", Region, 600))
			wantText(t, err, "deadline exceeded")
			wantText(t, client.send("GET", "k", ""), "status 404")
			wantText(t, client.send("PUT", "k", "x"), "status 200")
		})
	})
}

// Some clients sign each attempt in its query, so that a repetition has another URL.
func TestRefusalCoversRepetitionsWithNewSignatures(t *testing.T) {
	Run(t, Options{Nodes: 1}, 1, func(t *testing.T, c *Cluster) {
		client := connect(c, 0)
		step, err := ParseStep("refuse:1")
		must(t, err)
		presigners := []func(http.Request) *http.Request{
			func(r http.Request) *http.Request {
				return signer.PreSignV4(r, c.AccessKey, c.SecretKey, "", Region, 60)
			},
			func(r http.Request) *http.Request { return signer.PreSignV2(r, c.AccessKey, c.SecretKey, 60, false) },
		}
		for _, presign := range presigners {
			var statuses []int
			c.RunStep(step, func() {
				for _, target := range []string{"k?versionId=null", "k?versionId=null", "k"} {
					r, _ := http.NewRequest("GET", client.endpoint+"/"+Bucket+"/"+target, nil)
					resp, err := client.transport.RoundTrip(presign(*r))
					must(t, err)
					statuses = append(statuses, resp.StatusCode)
					time.Sleep(2 * time.Second)
				}
			})
			wantText(t, statuses, "[503 503 404]")
		}
	})
}

func TestSweepLeavesErrorsToCheck(t *testing.T) {
	p := putWithAttempts(1)
	p.MaxSteps = 4
	var errs []error
	p.Check = func(_ *testing.T, _ *Cluster, err error) { errs = append(errs, err) }
	Sweep(t, Options{Nodes: 1}, p)
	wantText(t, errs, "[<nil> no response", "connection reset", "EOF", "ServiceUnavailable", "SlowDown")
}

func TestSweepSummary(t *testing.T) {
	for _, test := range []struct {
		keys     []string // that the program reads in each run; later runs repeat the last
		maxSteps int
		want     string
	}{
		{[]string{"a b"}, 0, "s3test: 4 of 4 steps have passed\n"},
		{[]string{"a b c"}, 1, "s3test: 1 of 6 steps have passed; 5 were not run\n"},
		{[]string{"a?uploadId=1", "a?uploadId=2"}, 0, "s3test: 2 of 2 steps have passed\n"},
		{[]string{"a b", "c"}, 0, "s3test: the requests differ between runs: in step refuse:1, the program has sent " +
			"GET /bucket/c in place of GET /bucket/a. A step may therefore hit another request each time\n" +
			"s3test: 2 of 4 steps have passed; 2 never got their request; the requests differed in 4, so some may " +
			"not have been disturbed\n"},
	} {
		var log strings.Builder
		runs := 0
		must(t, SweepSteps(&log, test.maxSteps, func(step Step, _ string) (trace *Trace, passed bool) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, Options{Nodes: 1})
				trace = c.RunStep(step, func() {
					defer time.AfterFunc(time.Minute, c.endStep).Stop() // the client has no timeout
					for key := range strings.FieldsSeq(test.keys[min(runs, len(test.keys)-1)]) {
						connect(c, 0).send("GET", key, "")
					}
				})
			})
			runs++
			return trace, true
		}))
		if log.String() != test.want {
			t.Errorf("%q: got\n%swant\n%s", test.keys, &log, test.want)
		}
	}
}

func TestStepWaitsForAbandonedWrites(t *testing.T) {
	Run(t, Options{Nodes: 1}, 1, func(t *testing.T, c *Cluster) {
		var writer sync.WaitGroup
		defer writer.Wait()
		c.SlowDisk(0, 100*time.Millisecond)
		c.RunStep(Step{}, func() {
			writer.Go(func() { connect(c, 0).send("PUT", "k", "x") })
			time.Sleep(time.Millisecond)
		})
		wantText(t, c.History(), "PUT /bucket/k -> 200")
	})
}

func TestParseStep(t *testing.T) {
	for _, name := range []string{"none", "reset:1", "close:2", "503:3", "break:4", "refuse:50"} {
		if step, err := ParseStep(name); err != nil || step.String() != name {
			t.Errorf("%s: got %v, %v", name, step, err)
		}
	}
	for _, name := range []string{"", "reset", "reset:0", "reset:x", "fire:1", "none:1"} {
		_, err := ParseStep(name)
		wantText(t, err, fmt.Sprintf("%q is not a step", name))
	}
}
