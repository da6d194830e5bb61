// Package model implements "bench model", which compares real nodes with the reference model in sim/model. It runs
// the simulator's generated requests in rounds, each on its own buckets, and checks the history of each round. It
// injects no faults, and no object expires, because only a development server accepts a shorter day.
//
// A busy machine can delay or refuse any request, so that alone is no violation. The run fails if most requests got
// no answer, because almost any history would then be legal.
//
//	go run ./bench model -granary bin/granary -time 10m
package model

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/core/store/block"
	"granary/netsim/loopback"
	"granary/sim/check"
	"granary/sim/model/checker"
	"granary/sim/model/driver"
	"granary/sim/model/generator"
)

const (
	// parallelRounds is the number of rounds that run at once. Each spends most of its time waiting for settings to
	// spread.
	parallelRounds = 6
	// A round has about roundSteps steps, whose pauses add up to roundSpan. None starts later than roundLimit.
	roundSteps = 300
	roundSpan  = 20 * time.Second
	roundLimit = 3 * time.Minute
	// smallBlockSize replaces the size of a block in most rounds, whose objects then have one small block at most.
	smallBlockSize = 16 << 10
)

// Main runs the model subcommand.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	options := cluster.Options{Env: []string{"GRANARY_S3_REGION=" + driver.Region, "GRANARY_S3_MAX_BUCKETS=0"}}
	h.GranaryFlag(&options.Binary)
	duration := h.Flags.Duration("time", 10*time.Minute, "time after which no further round starts")
	seed := h.Flags.Uint64("seed", 0, "determines the requests, but not their timing; 0: random")
	nodes := h.Flags.Int("nodes", 3, "number of nodes, at least 3")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	if *nodes < 3 {
		return fmt.Errorf("-nodes %d: must be at least 3", *nodes)
	}
	if *seed == 0 {
		*seed = uint64(rand.Uint32())
	}
	fmt.Println("seed", *seed)

	h.KeepOnFailure, options.Folder = true, h.Dir
	c, err := startCluster(ctx, options, *nodes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	total, err := runRounds(ctx, c, *seed, *duration)
	fmt.Printf("in all, %d rounds: %v\n", total.rounds, total)
	if err != nil {
		return err
	}
	return errors.Join(total.verdict(), c.Stop(ctx))
}

// startCluster starts nodes in one zone each, with three replicas.
func startCluster(ctx context.Context, options cluster.Options, nodes int) (*cluster.Cluster, error) {
	ports, err := loopback.Reserve(3 * nodes)
	if err != nil {
		return nil, err
	}
	var specs []cluster.NodeSpec
	for i := range nodes {
		specs = append(specs, cluster.NodeSpec{
			Name:  fmt.Sprint("node", i),
			Zone:  fmt.Sprint("zone", i),
			S3:    ports[3*i],
			K2V:   ports[3*i+1],
			Peers: ports[3*i+2],
		})
	}
	return cluster.StartFromSpecs(ctx, options, specs)
}

// runRounds starts rounds for the given time, and prints the result of each. If ctx ends, it abandons the rounds in
// progress.
func runRounds(ctx context.Context, c *cluster.Cluster, seed uint64, duration time.Duration) (total tally, _ error) {
	var lastRound atomic.Uint64
	var workers sync.WaitGroup
	results, deadline := make(chan roundResult), time.Now().Add(duration)
	for i := range parallelRounds {
		workers.Go(func() {
			time.Sleep(time.Duration(i) * checker.SettingsDelay / 2) // so that the rounds do not all wait at once
			for time.Now().Before(deadline) {
				results <- runRound(c, seed, lastRound.Add(1))
			}
		})
	}
	go func() {
		workers.Wait()
		close(results)
	}()

	for {
		select {
		case <-ctx.Done():
			return total, context.Cause(ctx)
		case result, ok := <-results:
			if !ok {
				return total, nil
			}
			fmt.Print(result.report)
			total.add(result.tally)
		}
	}
}

type roundResult struct {
	tally
	report string
}

// runRound draws the steps of a round, runs them and checks their history. The rounds alternate between sequential
// and concurrent steps, and between the consistency levels.
func runRound(c *cluster.Cluster, seed, number uint64) roundResult {
	options := generator.Options{
		Steps:      roundSteps,
		Span:       roundSpan,
		RoundTrip:  5 * time.Millisecond,
		Sequential: number%2 == 0,
		Prefix:     fmt.Sprintf("round%d-", number),
		BlockSize:  smallBlockSize,
	}
	if number%5 == 0 {
		options.BlockSize = block.SizeMax
	}
	steps := generator.Draw(rand.New(rand.NewPCG(seed, number)), options)
	history := &checker.History{
		Replicas:   3,
		Day:        24 * time.Hour,
		ClockError: time.Second,
		Events:     check.EventLog{},
	}
	if number%3 == 0 {
		history.Level = check.ReadAfterWrite
	}

	var unanswered error
	withClients(c, history.Events, func(clients driver.Cluster, webhookURL string) {
		d := driver.New(clients, driver.Credentials(c.Key), history)
		d.WebhookURL = webhookURL
		d.SetUp(steps)
		d.Run(steps, roundLimit)
		unanswered = d.Verify()
	})
	checked := checker.Check(history)

	t := tally{
		rounds:     1,
		steps:      len(steps),
		operations: len(history.Ops),
		searches:   checked.Searches,
		undecided:  checked.Undecided,
		violations: len(checked.Violations),
	}
	for _, op := range history.Ops {
		if op.Outcome != checker.Answered {
			t.unanswered++
		}
	}
	var details strings.Builder
	for _, v := range checked.Violations {
		fmt.Fprintf(&details, "%v\n\t%s\n", v, strings.Join(history.Describe(v), "\n\t"))
	}
	details.WriteString(check.SavePictures(checked.Violations...))
	if unanswered != nil {
		t.violations++
		fmt.Fprintln(&details, unanswered)
	}
	return roundResult{t, fmt.Sprintf("round %d (sequential: %v, level: %s): %v\n%s", number, options.Sequential,
		cmp.Or(history.Level, "default"), t, &details)}
}

// tally holds the counts of one round or several.
type tally struct {
	rounds, steps          int
	operations, unanswered int
	searches, undecided    int
	violations             int
}

func (t *tally) add(o tally) {
	t.rounds += o.rounds
	t.steps += o.steps
	t.operations += o.operations
	t.unanswered += o.unanswered
	t.searches += o.searches
	t.undecided += o.undecided
	t.violations += o.violations
}

// String returns the counts in one line.
func (t tally) String() string {
	return fmt.Sprintf("%d steps, %d operations (%d without an answer), %d searches (%d undecided), %d violations",
		t.steps, t.operations, t.unanswered, t.searches, t.undecided, t.violations)
}

// verdict returns an error unless the run shows that the nodes agree with the model.
func (t tally) verdict() error {
	switch {
	case t.violations > 0:
		return fmt.Errorf("found %d violations", t.violations)
	case 2*t.unanswered >= t.operations:
		return fmt.Errorf("only %d of %d operations got an answer", t.operations-t.unanswered, t.operations)
	}
	return nil
}
