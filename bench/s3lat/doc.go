// Package s3lat measures the latency of individual S3 requests, sent one at a time. It measures real
// endpoints through an S3 client and simulated endpoints in virtual time; the two differ only in their
// [Store] and [SleepFunc]. They share the plan, the statistics, the lower bound and the file format, so one file
// can hold and compare results from both.
//
//   - [Measure] sends the requests of a [Plan] and returns their latencies.
//   - [Summarize] reduces them to a [Row]: count, mean, minimum, maximum, median and 99th percentile.
//   - [QuorumLatencyBound] is a lower bound on the mean for any store that waits for a majority of zones.
//   - [WriteCSV], [ReadCSV] and [FormatTable] write and read the results.
//
// The file has one line per (world, system, topology, operation, size_bytes, idle_s), with these columns:
//
//	world       real, sim, or published (read off a third party's chart; only the mean is known)
//	system      the store, and the client's location if it matters: "raftlog, leader's site"
//	topology    name of a netsim topology
//	operation   ListBuckets, ListObjects, GetObject, GetObject first byte, PutObject,
//	            PutObject after last byte, RemoveObject
//	size_bytes  object size of the run, also for operations that transfer no object
//	idle_s      idle period before each request
//	count       number of requests; 0 if unknown
//	mean_ms min_ms max_ms p50_ms p99_ms
//	rtts        mean_ms divided by the inter-zone round-trip time without jitter; 0 with a single zone
//	bound_ms    lower bound on the mean; 0 if there is none
//	over_bound  mean_ms divided by bound_ms; empty if there is no bound
//
// This package is not public API, and may change at any time.
package s3lat
