package tracing

import (
	"fmt"
	"strings"
	"time"

	"granary/core/api/audit"
	"granary/core/lib/timing"
)

// transferRateMin is the rate, in bytes per second, at or above which the time to transfer a body does not
// count as a delay.
const transferRateMin = 1 << 20

// classifySlow reports whether a request that transferred the given number of bytes was slow, and the phase
// that caused it. A request is slow if it took threshold longer than its bytes need at transferRateMin, or if it
// stalled for threshold at any point. The wait of a long poll does not count.
func classifySlow(s *timing.Stats, bytes int64, threshold time.Duration) (cause timing.Phase, slow bool) {
	transfer := time.Duration(bytes) * (time.Second / transferRateMin)
	switch {
	case threshold == 0:
		return 0, false
	case s.Total-s.Phases[timing.Poll]-transfer >= threshold:
		delays := *s
		delays.Phases[timing.Poll] = 0
		return delays.LongestPhase(), true
	}
	return s.StallPhase, s.Stall >= threshold
}

// causeTexts describes each phase as the cause of a slow request.
var causeTexts = [timing.NumPhases]string{
	timing.RateLimit:  "waiting for the client's rate limit",
	timing.ClientBody: "waiting for the client to send the request body",
	timing.ClientRead: "waiting for the client to read the response",
	timing.Poll:       "waiting for a change",
	timing.Queue:      "waiting for a buffer or a free slot on this node",
	timing.Uplink:     "waiting for the uplink to other zones",
	timing.Blocks:     "waiting for replicas to transfer blocks",
	timing.Commit:     "waiting for replicas to store metadata",
	timing.Metadata:   "waiting for replicas to return metadata",
	timing.Other:      "on this node, without waiting for a client or a replica",
}

// logSlowRequest writes one line about a slow request. The line has no header, no query and no unverified access
// key, because those can contain signatures and secrets. The production logger limits the rate of lines.
func (t *Tracer) logSlowRequest(entry *audit.Entry, s *timing.Stats, cause timing.Phase) {
	e := truncateEntry(entry)
	if !e.Verified {
		e.Key = ""
	}
	line := []any{"request_id", e.RequestID, "api", e.API, "operation", e.Operation, "bucket", e.Bucket,
		"object", e.Object, "status", e.Status, "duration", roundDuration(s.Total).String(), "cause", cause.String(),
		"detail", fmt.Sprintf("%v %s", roundDuration(s.Phases[cause]), causeTexts[cause])}
	if !s.Replica.IsZero() {
		line = append(line, "slowest_replica", t.Cluster.Describe(s.Replica),
			"replica_wait", roundDuration(s.ReplicaWait).String())
	}
	t.Env.Warn("slow request", append(line, "phases", formatPhases(s), "received", e.Received, "sent", e.Sent,
		"from", e.From, "signer", e.Key)...)
	t.Env.Count("slow_requests_total", 1, "api", e.API, "cause", cause.String())
}

// formatPhases lists the phases that took at least a hundredth of the request's duration.
func formatPhases(s *timing.Stats) string {
	var list []string
	for p, d := range s.Phases {
		if d > 0 && d >= s.Total/100 {
			list = append(list, fmt.Sprintf("%v:%v", timing.Phase(p), roundDuration(d)))
		}
	}
	return strings.Join(list, ",")
}

// roundDuration rounds to milliseconds, or to microseconds below 10 ms.
func roundDuration(d time.Duration) time.Duration {
	if d < 10*time.Millisecond {
		return d.Round(time.Microsecond)
	}
	return d.Round(time.Millisecond)
}
