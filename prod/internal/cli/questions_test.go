package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"granary/core/lib/golden"
	"granary/core/s3/auth"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/testtier"
	"granary/sim/world"
)

// simCluster is a simulated three-zone cluster whose first node serves the admin API to the CLI. a1, b1 and
// c1 store data, and a2 starts as a gateway.
type simCluster struct {
	*world.World
	t   *testing.T
	url string
	mu  sync.Mutex // held while the simulation runs
}

func newSimCluster(t *testing.T) *simCluster {
	testtier.SkipSlow(t)
	topology := netsim.UniformTopology("three", 3, 1, netsim.Path{Delay: 5 * time.Millisecond}, netsim.Path{})
	topology.Nodes = append(topology.Nodes, netsim.Node{Name: "a2", Zone: "a"})
	o := world.DefaultOptions(1, topology)
	o.Capacity, o.Gateways = 20_000_000, []string{"a2"}
	w, err := world.New(o)
	s := &simCluster{World: w, t: t}
	s.must(err)
	t.Cleanup(w.Close)
	s.must(w.FormCluster())
	key, err := w.MakeBucket("photos")
	s.must(err)
	for i, size := range []int{1000, 3_000_000, 5_000_000} {
		s.put(key, fmt.Sprintf("/photos/%d.jpg", i), size)
	}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

func (s *simCluster) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *simCluster) put(key identity.Key, path string, size int) {
	var data []byte
	for i := 0; len(data) < size; i++ {
		data = fmt.Appendf(data, "%s %999d", path, i)
	}
	r, rec := httptest.NewRequest("PUT", path, bytes.NewReader(data[:size])), httptest.NewRecorder()
	signer := auth.Signer{
		Key:     auth.KeyID(key.ID),
		Secret:  auth.Secret(key.Secret),
		Region:  world.Region,
		Service: "s3",
	}
	_, err := signer.Sign(&auth.Request{
		Method:        "PUT",
		Path:          path,
		Host:          r.Host,
		Header:        r.Header,
		ContentLength: r.ContentLength,
	}, s.Env.Wall(), auth.PayloadHash(auth.Unsigned, [32]byte{}))
	env, s3, _ := s.ServeS3(0)
	env.Go("put", func() { s3.ServeHTTP(rec, r.WithContext(env.Background())) })
	if s.must(errors.Join(err, s.Sched.Run(10*time.Second))); rec.Header().Get("ETag") == "" {
		s.t.Fatal(rec.Body)
	}
}

// ServeHTTP serves an admin API request, then advances the simulation by five seconds.
func (s *simCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := errors.Join(s.ServeAdmin(s.Machines[0], w, r), s.Sched.Run(5*time.Second)); err != nil {
		s.t.Error(err)
	}
}

// volatileOutput matches output that varies with any change to the protocols or formats, and is masked in the
// story files.
var volatileOutput = regexp.MustCompile(`\d\d:\d\d|\d+\.\d ms|up \d\w+|cluster  \w+|(?m:^storage .*)|` +
	`\S+ KB|limited by node \w+`)

// columnPadding matches table padding, whose width depends on the masked output.
var columnPadding = regexp.MustCompile(`(\S)  +`)

// runStep runs one step of a story: a granary command, or an event such as a machine's crash.
func (s *simCluster) runStep(words []string) string {
	if words[0] == "granary" {
		var out bytes.Buffer
		code := Main(context.Background(), Invocation{
			Args: append(words[1:], "--admin", s.url),
			Out:  &out,
			Err:  &out,
		})
		if code != 0 {
			fmt.Fprintf(&out, "-- exit %d\n", code)
		}
		text := columnPadding.ReplaceAllString(volatileOutput.ReplaceAllString(out.String(), "…"), "$1  ")
		return strings.ReplaceAll(text, "\n\n", "\n.\n")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.Machines[slices.IndexFunc(s.Machines, func(m *world.Machine) bool { return m.Name == words[0] })]
	switch words[1] {
	case "crashes":
		s.Crash(m)
	case "starts":
		s.BootIfDown(m)
	case "loses-its-disk":
		// The node is not restarted, because it would then find and repair the missing blocks.
		m.Env.Go("lose blocks", func() {
			for _, h := range m.Disk.Files() {
				if err := m.Node.Health().Disk.Remove(m.Env.Background(), h); err != nil {
					s.t.Error(err)
				}
			}
		})
	case "pauses":
		m.Node.Jobs().Find(words[2]).Pause()
	case "resumes":
		m.Node.Jobs().Find(words[2]).Resume()
	default:
		s.t.Fatalf("no such event: %q", words)
	}
	s.must(s.Sched.Run(time.Minute))
	return ""
}

// TestQuestions records the output of status, verify, usage and ok-to-stop for simulated clusters with
// failures. In the story files, a dot stands for an empty line.
func TestQuestions(t *testing.T) {
	for _, name := range []string{"healthy", "zone-down", "disk-lost", "layout-changing", "all-at-once"} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join("testdata", "questions", name+".txt")
			golden.Check(t, path, golden.RunScript(t, path, newSimCluster(t).runStep))
		})
	}
}
