package main

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"

	"granary/netsim"
	"granary/sim/testbed"
	"granary/sim/wire"
	"granary/sim/world"
)

// openGranary forms a simulated granary cluster from all machines of the topology. The client sends its
// requests to the first machine of its zone.
func openGranary(p params, t netsim.Topology) (*systemUnderTest, error) {
	w, err := world.New(world.DefaultOptions(p.seed, t))
	if err != nil {
		return nil, err
	}
	if err := w.FormCluster(); err != nil {
		return nil, errors.Join(err, w.Sched.Failure())
	}
	key, err := w.MakeBucket("bench")
	if err != nil {
		return nil, err
	}
	zones := map[string][]int{}
	var order []string
	for i, m := range w.Machines {
		if zones[m.Zone] == nil {
			order = append(order, m.Zone)
		}
		zones[m.Zone] = append(zones[m.Zone], i)
	}
	s3 := &s3client{
		client:  w.S3Client(key, testbed.DefaultTimeout),
		machine: zones[order[clientZone]][0],
		value:   make([]byte, p.objectSize),
	}
	failing := zones[order[0]]
	return &systemUnderTest{
		name:    "granary",
		sched:   w.Sched,
		env:     w.Env,
		run:     w.Do,
		request: s3.sendRequest,
		failZone: func() {
			for _, i := range failing {
				w.Crash(w.Machines[i])
			}
		},
		restoreZone: func() {
			for _, i := range failing {
				w.Boot(w.Machines[i])
			}
		},
	}, nil
}

// s3client sends signed requests to one machine.
type s3client struct {
	client  wire.S3Client
	machine int
	value   []byte
}

func (c *s3client) sendRequest(operation, key string) error {
	req := wire.Request{Method: operation, Target: "/bench/" + key}
	if operation == put {
		req.Body, req.Length = bytes.NewReader(c.value), int64(len(c.value))
	}
	answer, content, err := c.client.Fetch(c.machine, req)
	if err == nil && answer.Status != http.StatusOK {
		err = fmt.Errorf("%s %s: status %d: %s", operation, key, answer.Status, content)
	}
	return err
}
