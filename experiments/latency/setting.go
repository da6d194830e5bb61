package main

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"time"

	"granary/bench/s3lat"
	"granary/netsim"
	"granary/prod/textfile"
	"granary/sim/testbed"
)

// The setting of the benchmark in the talk.
const (
	talkRTT      = 100 * time.Millisecond
	talkJitter   = 20 * time.Millisecond
	talkReplicas = 3
)

const (
	// rttMax keeps round trips well below Raft's election timeout of one second.
	rttMax = 500 * time.Millisecond
	// replicasMax bounds the CPU time, which grows with the square of the number of nodes.
	replicasMax = 7
)

// setting is the network and the replication factor of a measurement.
type setting struct {
	topology netsim.Topology
	replicas int
	network  string // description of the topology, for titles
}

func talkSetting() setting { return uniformSetting(talkReplicas, talkRTT, talkJitter) }

// uniformSetting returns a setting with one zone for each replica.
func uniformSetting(replicas int, rtt, jitter time.Duration) setting {
	return setting{
		topology: uniformZones(replicas, rtt, jitter),
		replicas: replicas,
		network:  fmt.Sprintf("round trip %v ± %v", rtt, jitter),
	}
}

// uniformZones returns zones of two nodes, between which a round trip takes rtt ± jitter.
func uniformZones(zones int, rtt, jitter time.Duration) netsim.Topology {
	return netsim.UniformTopology(fmt.Sprintf("%ddc-%v", zones, rtt), zones, 2,
		netsim.Path{Delay: rtt / 2, Jitter: jitter / 2}, netsim.Path{Delay: min(rtt/2, 250*time.Microsecond)})
}

// isPublished reports whether s is the setting of the talk. The name of the topology is ignored, because an
// edited copy of the preset may still have it.
func (s setting) isPublished() bool {
	talk := talkSetting()
	talk.topology.Name = s.topology.Name
	return s.replicas == talk.replicas && reflect.DeepEqual(s.topology, talk.topology)
}

func (s setting) describe() string {
	return fmt.Sprintf("%d replicas, %d nodes in %d zones, %s", s.replicas, len(s.topology.Nodes),
		len(s.topology.Zones), s.network)
}

// parameters holds the variables of "make latency" as the user typed them. An empty value selects the default.
type parameters struct{ rtt, jitter, replicas, topology string }

// parse validates the parameters, and returns the setting that they describe.
func (p parameters) parse() (setting, error) {
	if p.topology != "" {
		return p.parseWithTopology()
	}
	rtt, rttErr := parseTime("RTT", cmp.Or(p.rtt, talkRTT.String()), time.Millisecond, rttMax)
	jitter, jitterErr := parseTime("JITTER", cmp.Or(p.jitter, (rtt/5).String()), 0, cmp.Or(rtt, rttMax))
	replicas, replicasErr := p.parseReplicas(talkReplicas, replicasMax)
	if err := errors.Join(rttErr, jitterErr, replicasErr); err != nil {
		return setting{}, err
	}
	return uniformSetting(replicas, rtt, jitter), nil
}

func (p parameters) parseWithTopology() (setting, error) {
	if p.rtt != "" || p.jitter != "" {
		return setting{}, errors.New("a TOPOLOGY has its own delays; omit RTT and JITTER")
	}
	topology, err := netsim.LoadTopology(p.topology, textfile.ReadList)
	if err != nil {
		return setting{}, err
	}
	zones := len(testbed.OneNodePerZone(topology).Nodes)
	if zones < 2 {
		return setting{}, fmt.Errorf("TOPOLOGY=%s: want nodes in at least 2 zones, not %d", p.topology, zones)
	}
	rtt, err := s3lat.QuorumLatencyBound(topology, topology.Nodes[0].Name, zones/2+1)
	if err != nil {
		return setting{}, err
	}
	if rtt > rttMax {
		return setting{}, fmt.Errorf("TOPOLOGY=%s: a round trip to a majority of zones takes %v, want at most %v",
			p.topology, rtt.Round(time.Millisecond), rttMax)
	}
	replicas, err := p.parseReplicas(min(zones, replicasMax), min(len(topology.Nodes), replicasMax))
	return setting{topology: topology, replicas: replicas, network: "topology " + p.topology}, err
}

func (p parameters) parseReplicas(byDefault, most int) (int, error) {
	n, err := strconv.Atoi(cmp.Or(p.replicas, strconv.Itoa(byDefault)))
	if err != nil || n < 2 || n > most {
		return 0, fmt.Errorf("REPLICAS=%s: want a number from 2 to %d", p.replicas, most)
	}
	return n, nil
}

// parseTime parses the value of the named parameter. A number without a unit is in milliseconds.
func parseTime(name, text string, least, most time.Duration) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil {
		d, err = time.ParseDuration(text + "ms")
	}
	if err != nil || d < least || d > most {
		return 0, fmt.Errorf("%s=%s: want a time from %v to %v", name, text, least, most)
	}
	return d, nil
}
