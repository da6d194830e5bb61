// Package raftlog implements the leader-based baseline: a store replicated by a log, built on
// go.etcd.io/raft.
//
// Every zone has one member, which forwards client requests to the leader. A write is appended to the log and
// acknowledged once the leader has applied it. That takes one round trip to a majority, plus another if the leader is
// in a different zone. By default a read takes as long; [ReadMode] has the alternatives. Messages travel in ordered
// streams, and requests that wait together share a commit and a round of heartbeats.
//
// If the leader changes during a request, the request is resent to the new leader. Each entry carries its
// request ID and takes effect once, even if it appears in the log several times.
//
// Members also provide a lock service ([Locker]), whose requests are log entries too.
//
// The settings match etcd's: heartbeats every 100 ms, an election timeout of 1 to 2 s, pre-vote, and leaders
// that step down when they lose contact with a majority. Because the library draws election timeouts from
// crypto/rand, members run their own election timer (see electionTimer) so that a seed reproduces its run.
// Logs are never compacted.
package raftlog
