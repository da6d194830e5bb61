package main

import (
	"bytes"
	"io"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"granary/bench/s3lat"
	"granary/core/lib/golden"
	"granary/sim/testtier"
)

func readRows(t *testing.T, name string) []s3lat.Row {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	rows, err := s3lat.ReadCSV(bytes.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return rows
}

// runTalk runs the command, and returns the rows of its data file.
func runTalk(t *testing.T, out io.Writer, args ...string) []s3lat.Row {
	t.Helper()
	dir := t.TempDir()
	if err := run(append(args, "-out", dir), out); err != nil {
		t.Fatal(err)
	}
	return readRows(t, filepath.Join(dir, "talk.csv"))
}

// checkReadme compares the README's sample with the output of the command, up to the last row of Raft.
func checkReadme(t *testing.T, output string) {
	t.Helper()
	const readme = "../../README.md"
	sample := regexp.MustCompile(`(?s)^.*?\nRaft lease, another zone[^\n]*\n`).FindString(output)
	before, rest, hasStart := strings.Cut(string(golden.Must(os.ReadFile(readme))), "$ make latency\n")
	_, after, hasEnd := strings.Cut(rest, "...\n```")
	if sample == "" || !hasStart || !hasEnd {
		t.Fatalf("the README or this output lacks the sample:\n%s", output)
	}
	golden.Check(t, readme, before+"$ make latency\n"+sample+"...\n```"+after)
}

// The README's sample output, and the simulated bars of its figure, agree with a new measurement.
func TestCommittedLatenciesAreCurrent(t *testing.T) {
	testtier.SkipSlow(t)
	var output strings.Builder
	committed, fresh := readRows(t, "data.csv"), runTalk(t, &output)
	checkReadme(t, output.String())
	if want := 7 * len(talkOperations); len(fresh) != want {
		t.Errorf("%d rows, want %d", len(fresh), want)
	}
	for _, row := range fresh {
		i := slices.IndexFunc(committed, func(r s3lat.Row) bool { return r.RowKey == row.RowKey })
		if i < 0 || (committed[i].Mean-row.Mean).Abs() > 5*ms {
			t.Errorf("%s of %s takes %v, unlike in data.csv; run make figures", row.Operation, row.System, row.Mean)
		}
	}
}

// With two replicas, a read needs only the client's zone, and a write needs both zones.
func TestParametersTakeEffect(t *testing.T) {
	rows := runTalk(t, io.Discard, "-rtt", "30", "-jitter", "0", "-replicas", "2")
	if want := 5 * len(talkOperations); len(rows) != want {
		t.Fatalf("%d rows, want %d: none is published", len(rows), want)
	}
	for op, want := range map[s3lat.Operation]float64{s3lat.GetObject: 0, s3lat.PutObject: 30} {
		row := rows[slices.Index(talkOperations, op)]
		if math.Abs(float64(row.Max)/float64(ms)-want) > 1 {
			t.Errorf("%s of %s takes up to %v, want %v ms", op, row.System, row.Max, want)
		}
	}
}

func TestOnlyTheTalkSettingIsPublished(t *testing.T) {
	for p, want := range map[parameters]bool{
		{}: true,
		{rtt: "0.1s", jitter: "20", replicas: "3"}: true,
		{topology: "3dc-100ms"}:                    true,
		{topology: "3dc-100ms", replicas: "5"}:     false,
		{topology: "lossy.toml"}:                   false,
		{rtt: "300ms"}:                             false,
		{jitter: "0"}:                              false,
		{replicas: "5"}:                            false,
	} {
		if s, err := p.parse(); err != nil || s.isPublished() != want {
			t.Errorf("%+v: published: %t, error: %v; want %t", p, s.isPublished(), err, want)
		}
	}
}

func TestBadParameters(t *testing.T) {
	for args, want := range map[string]string{
		"-rtt far -replicas 0":      "RTT=far: want a time from 1ms to 500ms\nREPLICAS=0: want a number from 2 to 7",
		"-rtt 300s":                 "RTT=300s",
		"-rtt 10 -jitter 20":        "JITTER=20: want a time from 0s to 10ms",
		"-topology mars":            "neither a preset",
		"-topology lan -rtt 300":    "omit RTT and JITTER",
		"-topology lan -replicas 5": "REPLICAS=5: want a number from 2 to 3",
		"-topology " + os.DevNull:   "at least 2 zones",
		"-all -rtt 300":             "fixed settings",
		"300":                       "unexpected argument",
	} {
		err := run(append([]string{"-out", t.TempDir()}, strings.Fields(args)...), io.Discard)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", args, err, want)
		}
	}
}
