package main

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/wire"
	"granary/sim/world"
)

const granary = "granary"

// s3Client sends signed requests to a simulated cluster.
type s3Client struct {
	world       *world.World
	zones       [zoneCount][]int // machine indices by zone
	key         identity.Key
	lastRequest int // sequence number of the most recent request
}

// openGranary forms a cluster of all machines of the topology.
func openGranary(r *run, t netsim.Topology) (*lockService, error) {
	w, err := world.New(world.DefaultOptions(r.seed, t))
	if err != nil {
		return nil, err
	}
	s := &s3Client{world: w}
	if err = w.FormCluster(); err == nil {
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
	return &lockService{
		sched:   w.Sched,
		env:     w.Env,
		do:      w.Do,
		acquire: s.acquireLock,
		release: s.releaseLock,
		failZone: func(zone int) {
			for _, i := range s.zones[zone] {
				w.Crash(w.Machines[i])
			}
		},
	}, nil
}

// acquireLock creates the lock object if it does not exist, and returns its ETag as the token.
func (s *s3Client) acquireLock(c *lockClient, lock string) (string, error) {
	s.lastRequest++
	status, etag, _, err := s.sendUntilDefinite(c, http.MethodPut, lock, "If-None-Match", "*",
		fmt.Sprint(s.lastRequest))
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

// releaseLock deletes the lock object if its ETag still matches. A mismatch is an error unless the request
// was retried.
func (s *s3Client) releaseLock(c *lockClient, lock, etag string) error {
	s.lastRequest++
	status, _, repeated, err := s.sendUntilDefinite(c, http.MethodDelete, lock, "If-Match", etag, "")
	gone := status == http.StatusNotFound || status == http.StatusPreconditionFailed
	if err == nil && status != http.StatusNoContent && !(repeated && gone) {
		err = fmt.Errorf("free %s: status %d: another client has changed it", lock, status)
	}
	return err
}

// sendUntilDefinite retries a request after status 503 or 409 until it gets a definite outcome. Like an AWS
// SDK, it sends the same invocation ID with every attempt.
func (s *s3Client) sendUntilDefinite(c *lockClient, method, lock, condition, value, content string) (status int,
	etag string, repeated bool, err error) {
	header := http.Header{condition: {value}, "Amz-Sdk-Invocation-Id": {fmt.Sprint(s.lastRequest)}}
	for {
		status, etag, err = s.sendRequest(c, method, "/locks/"+lock, header.Clone(), content)
		if err != nil || (status != http.StatusServiceUnavailable && status != http.StatusConflict) {
			return status, etag, repeated, err
		}
		c.run.ambiguous++
		repeated = true
	}
}

func (s *s3Client) sendRequest(c *lockClient, method, target string, header http.Header, content string) (int, string,
	error) {
	machines := s.zones[c.zone]
	req := wire.Request{Method: method, Target: target, Header: header}
	if content != "" {
		req.Body, req.Length = strings.NewReader(content), int64(len(content))
	}
	resp, _, err := s.world.S3Client(s.key, time.Minute).Fetch(machines[c.number/zoneCount%len(machines)], req)
	if err != nil {
		return 0, "", err
	}
	return resp.Status, resp.Header.Get("Etag"), nil
}
