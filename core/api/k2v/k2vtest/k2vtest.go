// Package k2vtest is the conformance suite for K2V endpoints, run both in the simulator and over real HTTP.
// It replays the script of requests and expected responses in testdata/answers.txt, and then runs checks that
// are too large for the script. testdata/rows.txt lists the API's guarantees, and the suite fails if any of
// them is not exercised.
//
// This package is not public API, and may change at any time.
package k2vtest

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"granary/core/api/k2v"
	"granary/core/api/k2v/client"
	"granary/core/s3/cors"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

//go:embed testdata/answers.txt
var script string

// Fixture is the system under test: the K2V endpoint of one of three replicas, with a bucket named "bucket".
// Reader has only read permission on the bucket, and Writer only write permission.
type Fixture struct {
	Ctx    context.Context
	Client *client.Client
	Reader *client.Client
	Writer *client.Client
	// Go runs f concurrently and returns a function that waits for it.
	Go func(f func()) (wait func())
	// FlushIndex propagates pending item counts to the partition key index.
	FlushIndex func()
	// SetCORS sets the bucket's CORS rules.
	SetCORS func(cors.Rules) error
	// IsolateNode permanently disconnects the other replicas.
	IsolateNode func()
	// HasRealClock reduces the largest batch that must succeed. A batch has one deadline, so the maximum size would
	// test the speed of the machine. Only the simulator checks that size.
	HasRealClock bool
}

// CreateKeys creates the access keys for Fixture.Reader and Fixture.Writer, and grants them their permissions.
func CreateKeys(ctx context.Context, b *bucket.Store) (reader, writer identity.Key, err error) {
	create := func(name string, grant func(*bucket.Grant)) (identity.Key, error) {
		key, err := b.Identities().CreateKey(ctx, name, false)
		if err == nil {
			_, err = b.ChangeGrant(ctx, "bucket", key.ID, grant)
		}
		return key, err
	}
	reader, readerErr := create("reader", func(g *bucket.Grant) { g.Read = true })
	writer, err = create("writer", func(g *bucket.Grant) { g.Write = true })
	return reader, writer, errors.Join(readerErr, err)
}

// SetCORS sets the CORS rules of the test bucket.
func SetCORS(ctx context.Context, s *bucket.Store, rules cors.Rules) error {
	b, err := s.ByName(ctx, "bucket")
	if err != nil {
		return err
	}
	return s.SetCORS(ctx, b, rules)
}

// Run replays the script, compares the responses, runs the remaining checks, and verifies that every
// guarantee was exercised. It returns the actual transcript, for updating the script file.
//
// The script consists of blocks separated by blank lines. A block is a request: the method and target,
// headers, and body lines prefixed with "| ". "reader" or "writer" before the method signs the request with
// that client, and "unsigned" sends it unsigned. "later" runs it concurrently with the next block. "settle",
// and "cors" followed by rules, are directives without a response. "$name." in a request expands to the token
// or marker that a line "keep name" saved from an earlier response. A line "row names" lists the guarantees
// that the block exercises. The expected response follows "=> ", with tokens and markers masked.
func Run(t *testing.T, w Fixture) string {
	t.Helper()
	s := &suiteRunner{t: t, w: w, coverage: newCoverage(t)}
	var transcript []string
	for block := range strings.SplitSeq(strings.TrimSpace(script), "\n\n") {
		got := s.runBlock(block)
		transcript = append(transcript, got)
		if got != block {
			t.Errorf("%s\n\ndiffers from the script, which has\n\n%s\n\nRun the test in sim/world/integration "+
				"with -update to rewrite it.", got, block)
		}
	}
	for _, scene := range []func(*suiteRunner){checkKeyLimits, checkValueLimits, checkBatchLimits, checkPagination,
		checkWithoutQuorum} {
		scene(s)
	}
	s.coverage.reportUncovered()
	return strings.Join(transcript, "\n\n") + "\n"
}

type suiteRunner struct {
	t              *testing.T
	w              Fixture
	coverage       *guaranteeCoverage
	saved          []savedToken  // newest first
	waitBackground func() string // waits for the block that runs concurrently
}

// savedToken is a causality token or poll marker that the script saved under a name.
type savedToken struct{ name, value string }

// runBlock executes one block of the script and returns it with the actual response.
func (s *suiteRunner) runBlock(text string) string {
	var requestLines []string
	body, keep := []string(nil), ""
	header := http.Header{}
	line := ""
	for l := range strings.SplitSeq(text, "\n") {
		if strings.HasPrefix(l, "=> ") || strings.HasPrefix(l, "   ") {
			continue
		}
		requestLines = append(requestLines, l)
		filled := l
		for _, k := range s.saved {
			filled = strings.ReplaceAll(filled, "$"+k.name+".", k.value)
		}
		name, value, isHeader := strings.Cut(filled, ": ")
		switch {
		case strings.HasPrefix(l, "#"):
		case strings.HasPrefix(l, "| "):
			body = append(body, filled[2:])
		case strings.HasPrefix(l, "keep "):
			keep = l[5:]
		case strings.HasPrefix(l, "row "):
			s.coverage.markCovered(strings.Fields(l[4:])...)
		case line == "":
			line = filled
		case isHeader:
			header.Add(name, value)
		default:
			s.t.Errorf("line %q", l)
		}
	}

	if line == "" {
		return text
	}
	if s.runDirective(line) {
		return text
	}

	head := strings.Join(requestLines, "\n")
	c, rest := s.clientFor(line)
	rest, later := strings.CutPrefix(rest, "later ")
	method, target, _ := strings.Cut(rest, " ")
	ask := func() string { return s.sendRequest(c, method, target, header, strings.Join(body, "\n"), keep) }

	if line == "wait" {
		return head + s.waitBackground()
	}
	if later {
		answer := ""
		wait := s.w.Go(func() { answer = ask() })
		s.waitBackground = func() string { wait(); return answer }
		return head
	}
	return head + ask()
}

// runDirective executes a "settle" or "cors" directive, and reports whether the line was one.
func (s *suiteRunner) runDirective(line string) bool {
	rules, isCORS := strings.CutPrefix(line, "cors ")
	switch {
	case line == "settle":
		s.w.FlushIndex()
	case isCORS:
		var list cors.Rules
		err := json.Unmarshal([]byte(rules), &list)
		if err == nil {
			err = s.w.SetCORS(list)
		}
		if err != nil {
			s.t.Errorf("%s: %v", line, err)
		}
	default:
		return false
	}
	return true
}

// clientFor returns the client that a request line selects, and the rest of the line.
func (s *suiteRunner) clientFor(line string) (*client.Client, string) {
	who, rest, _ := strings.Cut(line, " ")
	switch who {
	case "reader":
		return s.w.Reader, rest
	case "writer":
		return s.w.Writer, rest
	case "unsigned":
		unsigned := *s.w.Client
		unsigned.HTTP = unsignedSender{unsigned.HTTP}
		return &unsigned, rest
	}
	return s.w.Client, line
}

// unsignedSender sends requests without their signatures, as a browser sends a CORS preflight.
type unsignedSender struct{ client.HTTPDoer }

// Do implements client.HTTPDoer.
func (u unsignedSender) Do(r *http.Request) (*http.Response, error) {
	for _, name := range []string{"Authorization", "X-Amz-Date", "X-Amz-Content-Sha256"} {
		r.Header.Del(name)
	}
	return u.HTTPDoer.Do(r)
}

var (
	masked    = regexp.MustCompile(`("ct":"|"seenMarker":")([A-Za-z0-9_-]+)"`)
	errorPath = regexp.MustCompile(`"region":"[^"]*"`)
)

func (s *suiteRunner) sendRequest(c *client.Client, method, target string, header http.Header,
	body, keep string) string {
	a, err := c.DoRaw(s.w.Ctx, method, target, header, []byte(body))
	if err != nil {
		return "\n=> " + err.Error()
	}

	token := a.Header.Get(k2v.CausalityTokenHeader)
	text := string(a.Body)
	if keep != "" {
		k := savedToken{keep, token}
		if m := masked.FindStringSubmatch(text); m != nil {
			k.value = m[2]
		}
		s.saved = append([]savedToken{k}, s.saved...)
	}

	out := fmt.Sprintf("\n=> %d", a.Status)
	if ct := a.Header.Get("Content-Type"); ct != "" && method != "HEAD" {
		out += " " + ct
	}
	if token != "" {
		out += " token"
	}
	for _, name := range slices.Sorted(maps.Keys(a.Header)) {
		if name == "Vary" || strings.HasPrefix(name, "Access-Control-") {
			out += "\n   " + name + ": " + strings.Join(a.Header[name], " / ")
		}
	}

	text = errorPath.ReplaceAllString(masked.ReplaceAllString(text, "$1~\""), `"region":"~"`)
	if text != "" {
		out += "\n   " + strings.ReplaceAll(text, "\n", "\n   ")
	}
	return out
}
