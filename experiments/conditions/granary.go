package main

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"granary/core/store/bucket"
	"granary/netsim"
	"granary/sim/workload/wire"
	"granary/sim/world"
)

const granary = "granary"

// s3 sends signed requests to a simulated cluster.
type s3 struct {
	world *world.World
	zones [sites][]int // the machines of each site
	key   bucket.Key
	last  int // number of the last request
}

// openGranary forms a cluster of all machines of the topology.
func openGranary(r *run, t netsim.Topology) (*system, error) {
	w, err := world.New(world.Default(r.seed, t))
	if err != nil {
		return nil, err
	}
	s := &s3{world: w}
	if err = w.Form(); err == nil {
		s.key, err = w.MakeBucket("locks")
	}
	if err != nil {
		w.Close()
		return nil, err
	}
	at, zone := -1, ""
	for i, m := range w.Machines {
		if m.Zone != zone {
			at, zone = at+1, m.Zone
		}
		s.zones[at] = append(s.zones[at], i)
	}
	return &system{sched: w.Sched, env: w.Env, do: w.Do, take: s.take, free: s.free,
		fail: func(site int) {
			for _, i := range s.zones[site] {
				w.Crash(w.Machines[i])
			}
		}}, nil
}

// take creates the object. The token is its ETag.
func (s *s3) take(c *client, lock string) (string, error) {
	s.last++
	status, etag, _, err := s.decide(c, http.MethodPut, lock, "If-None-Match", "*", fmt.Sprint(s.last))
	switch {
	case err != nil:
		return "", err
	case status == http.StatusOK:
		return etag, nil
	case status == http.StatusPreconditionFailed:
		return "", nil
	}
	return "", fmt.Errorf("take %s: status %d", lock, status)
}

// free deletes the object if it is still the client's. Only a repeated request may find that it is not.
func (s *s3) free(c *client, lock, etag string) error {
	s.last++
	status, _, repeated, err := s.decide(c, http.MethodDelete, lock, "If-Match", etag, "")
	gone := status == http.StatusNotFound || status == http.StatusPreconditionFailed
	if err == nil && status != http.StatusNoContent && !(repeated && gone) {
		err = fmt.Errorf("free %s: status %d: another client has changed it", lock, status)
	}
	return err
}

// decide sends a request until the answer tells what became of it. Each attempt has the same id, as those of
// an SDK.
func (s *s3) decide(c *client, method, lock, condition, value, content string) (status int, etag string,
	repeated bool, err error) {
	header := http.Header{condition: {value}, "Amz-Sdk-Invocation-Id": {fmt.Sprint(s.last)}}
	for {
		status, etag, err = s.request(c, method, "/locks/"+lock, header.Clone(), content)
		if err != nil || status != http.StatusServiceUnavailable && status != http.StatusConflict {
			return status, etag, repeated, err
		}
		c.run.unsure++
		repeated = true
	}
}

func (s *s3) request(c *client, method, target string, header http.Header, content string) (int, string,
	error) {
	machines := s.zones[c.site]
	req := wire.Request{Method: method, Target: target, Header: header}
	if content != "" {
		req.Body, req.Length = strings.NewReader(content), int64(len(content))
	}
	resp, _, err := s.world.S3Client(s.key, time.Minute).Fetch(machines[c.number/sites%len(machines)], req)
	if err != nil {
		return 0, "", err
	}
	return resp.Status, resp.Header.Get("Etag"), nil
}
