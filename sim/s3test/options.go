package s3test

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"granary/core/store/identity"
	"granary/core/store/table"
)

const (
	nodesMax     = 9
	delayMax     = 200 * time.Millisecond
	syncDelayMax = time.Minute // Heal has to wait this long
	day          = 24 * time.Hour
)

// Options configure a cluster. The zero value selects three nodes without faults.
type Options struct {
	// Seed determines the latencies, the choice of nodes and the random faults. For [Run], it is the first seed.
	Seed uint64
	// Nodes is the number of nodes, up to 9; 0 means 3. Each is in a zone of its own, and up to three of them store
	// each object. It takes three nodes to stay available while one has a fault.
	Nodes int
	// Delay is the one-way latency between two nodes, up to 200 ms; 0 means 10 ms.
	Delay time.Duration
	// Consistency is the level of S3 requests to all buckets: "monotonic", "read-after-write" or "eventual". Empty
	// means "monotonic", which is closest to Amazon S3, and the default of a real granary cluster too.
	Consistency string
	// Faults selects the faults that are drawn from the seed; see [DefaultFaults].
	Faults Faults
	// IgnoreInvocationID stops the nodes from recognizing retries. Normally, when an AWS SDK retries a conditional
	// write, granary recognizes its Amz-Sdk-Invocation-Id header and returns the outcome of the first attempt. Set
	// this if the application must also work with stores that evaluate the condition again.
	IgnoreInvocationID bool
	// LifecycleDay shortens the day of lifecycle rules, for tests in real time. It is a whole number of seconds; 0
	// means 24 hours.
	LifecycleDay time.Duration
	// AccessKey and SecretKey choose the credentials, for a test suite that has fixed ones. Set both or neither.
	AccessKey, SecretKey string
}

// Faults holds the probability, from 0 to 1, with which each request causes each kind of fault.
//
// The first four affect a node. They begin during the request or just after it, and end by themselves after 0.1 to 10
// seconds. None of them begins while any node has a fault, whether random or scripted, or is recovering from one.
type Faults struct {
	Crash     float64 // see [Cluster.Crash]
	Partition float64 // of one node, unless it is the only one; see [Cluster.Partition]
	SlowDisk  float64 // by 50 to 500 ms; see [Cluster.SlowDisk]
	FullDisk  float64 // see [Cluster.FillDisk]

	LostResponse   float64 // only for successful writes, with each [Loss] equally often
	BrokenDownload float64 // only for successful GET requests; see [Cluster.BreakNextDownload]
	SlowDown       float64 // see [Cluster.ThrottleNextRequest]
}

// DefaultFaults returns a mix of all faults, which disturbs about one request in ten.
func DefaultFaults() Faults {
	return Faults{
		Crash:          0.02,
		Partition:      0.01,
		SlowDisk:       0.01,
		FullDisk:       0.005,
		LostResponse:   0.05,
		BrokenDownload: 0.02,
		SlowDown:       0.02,
	}
}

func (o Options) withDefaults() Options {
	o.Nodes = cmp.Or(o.Nodes, 3)
	o.Delay = cmp.Or(o.Delay, 10*time.Millisecond)
	o.Consistency = cmp.Or(o.Consistency, table.Monotonic.String())
	return o
}

// validate reports all invalid fields at once.
func (o Options) validate() error {
	o = o.withDefaults()
	var problems []error
	report := func(field string, value any, rule string) {
		problems = append(problems, fmt.Errorf("s3test: %s is %v, but must be %s", field, value, rule))
	}
	if o.Nodes < 1 || o.Nodes > nodesMax {
		report("Nodes", o.Nodes, fmt.Sprint("between 1 and ", nodesMax))
	}
	if o.Delay < 0 || o.Delay > delayMax {
		report("Delay", o.Delay, fmt.Sprint("between 0 and ", delayMax))
	}
	if _, err := table.ParseConsistency(o.Consistency); err != nil {
		report("Consistency", o.Consistency, "monotonic, read-after-write or eventual")
	}
	if o.LifecycleDay < 0 || o.LifecycleDay > day || o.LifecycleDay%time.Second != 0 {
		report("LifecycleDay", o.LifecycleDay, "a whole number of seconds between 1s and 24h")
	}
	if o.AccessKey != "" || o.SecretKey != "" {
		if err := (identity.Key{ID: identity.KeyID(o.AccessKey), Secret: o.SecretKey}).Validate(); err != nil {
			problems = append(problems, fmt.Errorf("s3test: %w", err))
		}
	}
	return errors.Join(append(problems, o.Faults.validate())...)
}

func (f Faults) validate() error {
	check := func(field string, p float64) error {
		if p >= 0 && p <= 1 {
			return nil
		}
		return fmt.Errorf("s3test: Faults.%s is %v, but must be a probability between 0 and 1", field, p)
	}
	return errors.Join(
		check("Crash", f.Crash),
		check("Partition", f.Partition),
		check("SlowDisk", f.SlowDisk),
		check("FullDisk", f.FullDisk),
		check("LostResponse", f.LostResponse),
		check("BrokenDownload", f.BrokenDownload),
		check("SlowDown", f.SlowDown),
	)
}
