package main

import (
	"context"
	"encoding/csv"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"granary/core/api/k2v/client"
	"granary/sim/testtier"
)

// Two clients read x0, and write x1 and x1′ concurrently. Both values stay, with one token. A client that
// reads both replaces them by x2.
func TestK2VKeepsConcurrentWrites(t *testing.T) {
	w, at, err := newCluster(7)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	err = w.Do(time.Hour, func(ctx context.Context) error {
		ctx = w.Env.Background()
		a, b := at(0), at(1)
		insert := func(c *client.Client, token client.CausalityToken, v string) client.CausalityToken {
			next, err := c.Insert(ctx, "pk", "x", token, client.Value(v))
			if err != nil {
				t.Errorf("write %s: %v", v, err)
			}
			return next
		}
		values := func(c *client.Client, want ...string) client.CausalityToken {
			item, err := c.Read(ctx, "pk", "x")
			var got []string
			for _, v := range item.Values {
				got = append(got, string(v))
			}
			slices.Sort(got)
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("read %q, %v; want %q", got, err, want)
			}
			return item.Token
		}
		insert(a, "", "x0")
		ofA, ofB := values(a, "x0"), values(b, "x0")
		if insert(a, ofA, "x1") == "" {
			t.Error("x1 replaced all there was: it should have a token")
		}
		insert(b, ofB, "x1′")
		both := values(a, "x1", "x1′")
		if insert(b, both, "x2") == "" {
			t.Error("x2 replaced both: it should have a token")
		}
		values(a, "x2")
		insert(a, ofA, "x1″") // late, with the token of x0: it replaces x0 only
		values(b, "x1″", "x2")
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Without causality tokens, the store cannot tell a replacement from a concurrent write, and keeps every value.
func TestK2VNeedsTokensToReplaceValues(t *testing.T) {
	const clients, writes = 2, 3
	for tokens, want := range map[bool]int{true: 1, false: clients*writes + 1} {
		if c, err := runContention(1, clients, writes, tokens); err != nil || c.finalValues != want {
			t.Errorf("tokens %v: %d values remain, %v; want %d", tokens, c.finalValues, err, want)
		}
	}
}

func TestOutputIsDeterministic(t *testing.T) {
	testtier.SkipSlow(t)
	p := params{seed: 1, clients: []int{3}, writes: 4}
	one, err := measureAll(p)
	if err != nil {
		t.Fatal(err)
	}
	if two, err := measureAll(p); err != nil || one != two {
		t.Errorf("two runs differ: %v\n%s\n%s", err, one, two)
	}
}

// The committed data supports the verdict in README.md.
func TestDataSupportsVerdict(t *testing.T) {
	f, err := os.Open("data.csv")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	rows, err := csv.NewReader(f).ReadAll()
	if err != nil || len(rows) != 1+2*len(defaultParams().clients) {
		t.Fatalf("%d rows: %v", len(rows), err)
	}
	number := func(row []string, column int) float64 {
		n, err := strconv.ParseFloat(row[column], 64)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	for _, row := range rows[1:] {
		clients := number(row, 0)
		switch {
		case row[1] == "true" && (number(row, 4) > clients || number(row, 6) != 1):
			t.Errorf("%v: with tokens no more values than clients, and one at rest", row)
		case row[1] == "false" && number(row, 6) != 25*clients+1:
			t.Errorf("%v: without tokens every write stays", row)
		}
	}
}
